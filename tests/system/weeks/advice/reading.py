"""Turns what kvshim prints into procedures, as docs/recovery.md explains them. Pure."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from tests.support.messages import says, wording
from tests.support.terminal import PrintedStep, lines_in

EACH = "for each other machine in turn"

_CLAUSE_GOES_ON = r"and |which |[a-z](?:,| is | are )"
_CONDITION = re.compile(
    rf"((?:if [^`]*?, up to entry|if |only if |otherwise|{EACH}).*?), (?!{_CLAUSE_GOES_ON})"
)
_INSTRUCTION = re.compile(r"(?:on ([^,]+), )?(.*?)(?: \(this loses (.*)\))?")

_IF_LOST = "if its data is lost, and if the other members have a quorum"
_SENTENCES = {
    r"run (`etcdctl member remove \w+`) and (`etcdctl member add .* --peer-urls=.*`), then start": (
        rf"{_IF_LOST}, on a voter, remove it: \1",
        r"then on a voter, add it: \2",
        "then start the node with the printed settings",
    ),
    "or remove it and use etcdctl member add and an --initial-cluster": (
        f"{_IF_LOST}, and if they have peer flags, on a voter, run: `etcdctl member remove ID`",
        "then on a voter, add it: `etcdctl member add NAME --peer-urls=URL`",
        "then start the node with the printed settings",
    ),
    "pass the original --initial-cluster": ("start it with the original --initial-cluster",),
    r"compare them with the other members: (`.*?`)": (
        "stop the node",
        r"find the newest data: \1",
    ),
    r"to reuse this machine, move the files of \S+ aside, and add it as a new member": (
        "move the data directory aside, and add the machine as a new node",
    ),
    r"(on \w, )?run (`kvshim (?:repair|backup now)[^`]*`)": (r"\1run: \2",),
}
"""Advice in prose, and the same as steps."""


@dataclass(frozen=True, slots=True)
class Instruction:
    place: str
    """Empty for the machine that has printed it."""
    text: str
    loses: str
    command: str

    @classmethod
    def of(cls, line: str) -> Instruction:
        command = PrintedStep.of(line).command
        found = _INSTRUCTION.fullmatch(line.removesuffix(f": `{command}`"))
        return cls(*found.groups(""), command)


@dataclass(frozen=True, slots=True)
class Procedure:
    conditions: list[str]
    steps: list[Instruction] = field(default_factory=list)


def procedures(lines: Iterable[str]) -> list[Procedure]:
    result: list[Procedure] = []
    for line in lines:
        if found := _CONDITION.match(line):
            result.append(Procedure(re.split(r", and (?=if )", found[1].removeprefix("only "))))
        elif not line.startswith("then "):
            result.append(Procedure([]))
        rest = line[found.end() :] if found else line.removeprefix("then ")
        result[-1].steps.append(Instruction.of(rest))
    return result


def in_error(text: str) -> list[str]:
    return [*_in_prose(text), *lines_in(text)]


def in_cause(cause: Mapping[str, Any]) -> list[str]:
    """A single step is only in `advice`."""
    advice = cause["advice"]
    single = [advice] if re.fullmatch(r"[^`]*: `[^`]*`", advice) else []
    lines = [*_in_prose(advice), *cause.get("steps", single)]
    if label := re.search(r"contains backups of ([\w-]+)", cause["text"]):
        return [line.replace("--cluster CLUSTER", f"--cluster {label[1]}") for line in lines]
    return lines


def in_comparison(output: str) -> list[str]:
    return lines_in(output.partition("Advice:")[2].partition("Only if the advised")[0])


def after_new_cluster(output: str, *, has_peer_flags: bool) -> list[str]:
    """The last steps that `recover` or `restore` has printed."""
    if with_auto := output.partition("\nNext:")[2]:
        return lines_in(with_auto)
    _, is_offered, for_flags = output.partition("If the old members ran with --initial-cluster")
    if is_offered and has_peer_flags:
        return lines_in(for_flags.partition("Otherwise follow")[0])
    if after_recover := output.partition(wording("recover.start_as_existing"))[2]:
        return lines_in(after_recover)
    if not (start := re.search(r"Start the node:\n  (kvshim .*)", output)):
        return ["start the node"] if re.search(r"Start (it|the node)\.", output) else []
    lines = [f"start the node: `{start[1]}`"]
    warnings = wording("restore.stop_old_members"), wording("restore.stop_later_members")
    if any(says(output, warning) for warning in warnings):
        lines.append(f"{EACH}, stop its node, and move its data directory aside")
    if "etcdctl member add" in output[start.end() :]:
        lines.append(f"{EACH}, add it: `etcdctl member add NAME --peer-urls=URL`")
        return [*lines, "then start it with the printed settings"]
    return [*lines, f"{EACH}, run the join command on that machine"]


def _in_prose(text: str) -> list[str]:
    matches = ((re.search(pattern, text), lines) for pattern, lines in _SENTENCES.items())
    return [found.expand(line) for found, lines in matches if found for line in lines]
