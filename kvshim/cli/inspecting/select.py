"""`kvshim select`: shows a resource's objects in groups, and lists the chosen ones for kubectl."""

import json
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, Final

import click

from kvshim.advice.detection import own_runner
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, printed
from kvshim.base.errors import CommandUsageError, KvshimError, os_errors_as
from kvshim.base.files import create_private
from kvshim.base.text import format_age, format_size, shell, table
from kvshim.cli.admin_options import FilePath, click_command
from kvshim.cli.inspecting.reach_text import say_reach
from kvshim.cli.inspecting.source_options import Where, limit_option, source_options
from kvshim.cli.inspecting.undo_output import check_file
from kvshim.cli.output import say
from kvshim.cli.sudo import give_to_user
from kvshim.inspection.choice import NEVER_IN_BULK, Chosen, ObjectChoice
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.labels import LabelSelector
from kvshim.inspection.noted_times import NotedTimes
from kvshim.inspection.periods import When
from kvshim.inspection.source import KeyInfo, Reach, consistently
from kvshim.inspection.tally import Ages, KeyTally

GROUPS_MAX: Final = 10_000

_CHOICES: Final = "-n, --namespace-prefix, --name-prefix, -l or --field-selector"
_FILE_NAME: Final = "chosen.json"
_STDOUT: Final = Path("-")
_LIST_START: Final = re.compile(
    rb'\Z|{"apiVersion": "\S+", "kind": "\S+", "metadata": {"namespace"'
)
_FIELD: Final = re.compile(r"([\w.]+)==?([^=]+)")


def _not_empty(_context: object, _option: object, text: str | None) -> str:
    if text == "":  # as from an unset variable
        raise click.BadParameter("it is empty, and would match everything")
    return text or ""


def _fields(_context: object, _option: object, text: str | None) -> list[tuple[str, str]]:
    terms = [] if text is None else [_FIELD.fullmatch(each) for each in text.split(",")]
    if not all(terms):
        raise click.BadParameter("expected FIELD=TEXT, such as status.phase=Failed")
    return [(term[1], term[2]) for term in terms if term]


_text_option = partial(click.option, metavar="TEXT", callback=_not_empty)


@click_command("select")
@click.argument("resource")
@_text_option("-n", "--namespace", metavar="NAME", help="Objects in this namespace.")
@_text_option("--namespace-prefix", help="Objects whose namespace begins with this.")
@click.option(
    "-A",
    "--all-namespaces",
    is_flag=True,
    help="All namespaces, which is the default. Alone, it chooses only Events or custom resources.",
)
@_text_option("--name-prefix", help="Objects whose name begins with this.")
@click.option(
    "-l",
    "--selector",
    type=LabelSelector,
    metavar="LABELS",
    help="Objects with these labels, as in kubectl.",
)
@click.option(
    "--field-selector",
    metavar="FIELDS",
    callback=_fields,
    help="Objects with these texts in their fields, such as status.phase=Failed.",
)
@click.option(
    "--terminating",
    is_flag=True,
    help="Only deleted objects that wait for finalizers, none of which is Kubernetes' own.",
)
@limit_option(20)
@source_options
@click.option(
    "-o",
    "--output",
    type=FilePath(),
    help="List the chosen objects in this file, or with - on stdout.",
)
@click.option("--force", is_flag=True, help="Replace an earlier list in the file of --output.")
def run(
    *,
    resource: str,
    namespace: str,
    namespace_prefix: str,
    all_namespaces: bool,
    name_prefix: str,
    selector: LabelSelector | None,
    field_selector: Sequence[tuple[str, str]],
    terminating: bool,
    limit: int | None,
    where: Where,
    output: Path | None,
    force: bool,
) -> int:
    """Show the objects of a resource in groups, and list those that you choose for kubectl.

    It deletes nothing. RESOURCE is as in kubectl, such as secrets or cm. An object is chosen if it
    matches all options. With -o, it writes the kind, namespace and name of each on a line, and
    prints the kubectl command that deletes them. The exit code is 1 if nothing is chosen.
    """
    if all_namespaces and namespace:
        raise CommandUsageError("pass only one of --namespace and --all-namespaces")
    if str(output) in ("yaml", "json", "name"):
        raise CommandUsageError(f"--output takes a file, not a format: pass -o {_FILE_NAME}")
    if output is not None and output != _STDOUT:
        check_file(output, force=force)
        _remove_earlier_list(output)
    context, draft = click.get_current_context(), None
    with where.open() as inspector:
        resource = _resource(inspector, where, resource, namespace)
        choice = ObjectChoice(
            resource,
            namespace,
            namespace_prefix,
            name_prefix,
            selector,
            field_selector,
            terminating,
        )
        takes_all = all_namespaces and ("." in resource or resource == "events")
        if output is None:
            found = consistently(partial(_search, inspector, where, choice, limit, None))
        elif resource in NEVER_IN_BULK:
            raise CommandUsageError(_one_by_one(resource))
        elif choice.is_given or takes_all:
            with os_errors_as(KvshimError, f"cannot write {output}"):
                folder = None if output == _STDOUT else output.parent
                # Through a draft, since a compaction can make the search begin again.
                draft = context.with_resource(tempfile.TemporaryFile(dir=folder))  # noqa: SIM115
                found = consistently(partial(_search, inspector, where, choice, limit, draft))
                draft.seek(0)
                if output != _STDOUT and found.total.keys:
                    _copy(draft, output)
        else:
            raise CommandUsageError(f"choose the {resource} to list with {_CHOICES}")
    while output == _STDOUT and draft and (lines := draft.readlines(1 << 16)):
        say(*(line.decode().rstrip() for line in lines), styles={})
    say(*found.table, file=sys.stdout if output is None else sys.stderr, styles={})
    say_reach(where, inspector, found.reach, f"As of {found.reach.newest}", *found.notes)
    if not found.total.keys:
        raise KvshimError(f"no {resource} are chosen: check the options")
    say(*printed(_next_steps(where, choice, found.total, output)), file=sys.stderr)
    return 0


def _remove_earlier_list(file: Path) -> None:
    """After a failure, kubectl must not find it."""
    with os_errors_as(KvshimError, f"cannot write {file}"), suppress(FileNotFoundError):
        with file.open("rb") as earlier:
            if not _LIST_START.match(earlier.read(1024)):
                raise KvshimError(f"{file} is not a list of this command: pass another name in -o")
        file.unlink()


def _resource(inspector: Inspector, where: Where, text: str, namespace: str) -> str:
    if where.prefix is None and len(inspector.prefixes) > 1:
        raise CommandUsageError(
            "several API servers use this store: choose one with --etcd-prefix, from "
            + ", ".join(os.fsdecode(each or b"/") for each in inspector.prefixes)
        )
    name = inspector.select(text, namespace).name
    if name.name or not name.resource:
        raise CommandUsageError(f"{text!r} is not a resource: pass one that `kvshim du` lists")
    if name.namespace != namespace:
        raise CommandUsageError(f"{name.resource} have no namespace: omit -n")
    return name.resource


@dataclass(frozen=True, slots=True)
class _Found:
    reach: Reach
    total: KeyTally
    table: Sequence[str]
    notes: Sequence[str]


class _Groups:
    """Objects of one namespace whose names differ only after the last dash or dot."""

    def __init__(self) -> None:
        self.total = KeyTally()
        self.tallies: dict[tuple[str, str], KeyTally] = {}

    def add(self, name: Name, entry: KeyInfo) -> None:
        stem = name.name[: max(map(name.name.rfind, "-.")) + 1]
        group = name.namespace, f"{stem}*" if stem else name.name
        if group not in self.tallies and len(self.tallies) >= GROUPS_MAX:
            group = "(others)", ""
        self.tallies.setdefault(group, KeyTally()).add(entry)
        self.total.add(entry)

    def rows(self, ages: Ages, limit: int | None) -> Iterator[list[str]]:
        yield ["NAMESPACE", "NAMES", "OBJECTS", "SIZE", "OLDEST", "NEWEST"]
        largest = sorted(self.tallies.items(), key=lambda each: -each[1].size)[:limit]
        for group, tally in (*largest, (("total", ""), self.total)):
            seconds = map(ages.seconds, (tally.oldest, tally.newest))
            texts = ("-" if each is None else format_age(each) for each in seconds)
            yield [*group, f"{tally.keys:,}", format_size(tally.size), *texts]


def _search(
    inspector: Inspector,
    where: Where,
    choice: ObjectChoice,
    limit: int | None,
    draft: IO[bytes] | None,
) -> _Found:
    source, reach, moment = inspector.locate(When())
    state = source.state(moment.revision)
    chosen, groups = Chosen(inspector, state, choice), _Groups()
    if draft is None:
        for name, entry in chosen.objects():
            groups.add(name, entry)
    else:
        draft.seek(0)
        draft.truncate()
        for name, entry, reference in chosen.references():
            groups.add(name, entry)
            draft.write(json.dumps(reference).encode() + b"\n")
    notes = [f"Warning: left out {count:,} {why}." for why, count in chosen.left_out.items()]
    if limit is not None and len(groups.tallies) > limit:
        notes.append(f"Showing {limit} of {len(groups.tallies):,} groups: --limit 0 shows all.")
    time_of = NotedTimes(where.data_dir).time_of if where.data_dir else lambda _: None
    rows = groups.rows(Ages(state, inspector.decoder, time_of), limit)
    return _Found(reach, groups.total, table(list(rows)), notes)


def _copy(draft: IO[bytes], output: Path) -> None:
    try:
        with create_private(output) as file:
            shutil.copyfileobj(draft, file)
    except BaseException:
        output.unlink(missing_ok=True)
        raise
    give_to_user(output)


def _one_by_one(resource: str) -> str:
    return f"deleting {resource} destroys more than a list shows: check each, and use kubectl"


def _next_steps(
    where: Where, choice: ObjectChoice, total: KeyTally, output: Path | None
) -> list[Step]:
    if choice.resource in NEVER_IN_BULK:
        return [Step(_one_by_one(choice.resource))]
    # Only its data directory is visible outside a container; under kubeadm, at the same path.
    runner = own_runner()
    if output is None:
        file = (
            where.data_dir if runner is not Runner.SHELL and where.data_dir else Path()
        ) / _FILE_NAME
        return [
            Step(f"narrow this command to objects that you do not need, with {_CHOICES}"),
            Step(f"add {shell('-o', file)} to list them for kubectl"),
        ]
    if choice.terminating:
        return [Step("see docs/full-store.md#objects-that-wait-for-finalizers")]
    if output == _STDOUT:  # where it went is unknown, and a guessed file may hold another list
        return [Step("see docs/full-store.md#choose-what-to-delete")]
    steps = [Step(f"read {output}, and remove the line of each object to keep")]
    if runner is Runner.CONTAINER:
        steps.append(Step("copy it out of the container, to the same path where kubectl runs"))
    cluster = (
        "this cluster"
        if where.prefix is None
        else f"the API server of {os.fsdecode(where.prefix or b'/')}"
    )
    options = "--interactive", "--wait=false", "--ignore-not-found"
    return [
        *steps,
        Step("stop any program that would create them again"),
        Step("save a snapshot", condition="if no backup or snapshot holds them yet"),
        Step(f"check that kubectl talks to {cluster}"),
        Step(
            "delete them; kubectl asks first, and accepts only y",
            shell("kubectl", "delete", "-f", output.absolute(), *options),
            loses=f"{total.keys:,} {choice.resource}, and whatever they own or manage",
        ),
        Step("repeat that after 30 s", condition="if some are refused for lack of space"),
        Step("see docs/full-store.md#choose-what-to-delete", condition="if some still remain"),
        Step("wait up to ten minutes before you choose more: only a compaction frees their space"),
    ]
