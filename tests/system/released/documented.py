"""What the user docs of the previous release show, and whether this version still has it.

Each check reads the docs from git, and yields a fact in words and whether it holds.
"""

import ast
import json
import pkgutil
import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import get_args

import yaml

from kvshim import pytest_plugin, testing
from kvshim.admin.status import NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base import json_values
from kvshim.base.launch import STOP_PREFIX
from kvshim.cli.commands import COMMANDS
from kvshim.cli.syntax import syntax_of
from kvshim.config.config_file import load_config_file
from kvshim.config.feature_gates import KNOWN_GATES
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.logs import LogEvent
from kvshim.metrics.registry import Metrics, MetricsLevel
from kvshim.testing.environment import for_command
from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, find_commit, git
from tests.system.released.nodes import fetch

type Facts = Iterator[tuple[str, bool]]

COMMIT = RELEASES[PREVIOUS_RELEASE]
FOR_DEVELOPERS = "docs/ARCHITECTURE.md"


@cache
def released(path: str) -> str:
    """A file of the previous release. Raises `NoHistory`."""
    return git("show", f"{find_commit(COMMIT)}:{path}")


def user_docs() -> str:
    pages = git("ls-tree", "--name-only", find_commit(COMMIT), "README.md", "docs/").split()
    return "\n".join(released(x) for x in pages if x.endswith(".md") and x != FOR_DEVELOPERS)


def section(text: str, heading: str) -> str:
    """The text below a heading, up to the next one of the second or third level."""
    return re.split(r"\n###? ", text.split(f"# {heading}\n", 1)[1])[0]


def commands() -> Facts:
    for text in released("docs/commands.md").split("\n## ")[2:]:
        name = text.partition("\n")[0]
        yield f"command {name}", name in COMMANDS
        options = syntax_of(COMMANDS[name]).options if name in COMMANDS else ()
        known = {spelling: option for option in options for spelling in option.spellings}
        shared = section(released("docs/commands.md"), "Shared options")
        used = re.findall(r"`(--[\w-]+)`", "".join(re.findall(r"(?m)^- \[Shared\].*", text)))
        pattern = r"(?m)^- `((?:-[\w-]+(?:, )?)+) ?([^`]*)`"
        shown = [each for each in re.findall(pattern, shared) if each[0].split()[-1] in used]
        for spellings, value in shown + re.findall(pattern, text):
            for spelling in spellings.split(", "):
                option = known.get(spelling)
                fits = bool(option) and bool(option.value) == bool(value)
                yield f"option {name} {spelling}", fits
                if option and option.choices and "|" in value:
                    for choice in value.split("|"):
                        yield f"option {name} {spelling}={choice}", choice in option.choices


def node_flags() -> Facts:
    page = released("docs/configuration.md")
    for line in re.findall(r"(?m)^[|-] `--.*", page.partition("## Where kvshim differs")[0]):
        if "refused" in line or line in section(page, "Refused"):
            continue
        for name in re.findall(r"`--([\w-]+)`", re.split(r" \||`:", line)[0] + "`"):
            flag = BY_NAME.get(name)
            yield f"flag --{name}", bool(flag) and flag.disposition.name != "REFUSED"
            if flag and line.startswith("|"):
                default = line.split("|")[-3].strip(" `")
                prefix = "KVSHIM" if line in section(page, "Flags that only kvshim has") else "ETCD"
                variable = f"{prefix}_{name.upper().replace('-', '_')}"
                yield f"variable {variable}", env_name(flag) == variable
                yield f"flag --{name} has an effect", flag.disposition.name == "SUPPORTED"
                yield f"flag --{name} defaults to {default!r}", flag.default == default
                for choice in re.findall(r"[\w-]+", "".join(re.findall(r"One of: (.*)", line))):
                    yield f"flag --{name}={choice}", choice in flag.choices
    for gate in re.findall(r"(?m)^\| `(\w+)`", section(page, "Feature gates")):
        yield f"feature gate {gate}", gate in KNOWN_GATES


def variables() -> Facts:
    """Those of kvshim. The docs also name Bitnami's, to say that it has no effect."""
    given = {name for name, value in for_command("endpoint").items() if value == "endpoint"}
    for name in re.findall(r"`(\w*ETCD\w+)`", released("docs/testing.md")):
        yield f"variable {name} of with-server", name in given
    known = {*map(env_name, BY_NAME.values()), *given, "ETCD_ROOT_PASSWORD"}
    for name in re.findall(r"\b(?:ETCD|KVSHIM)_[A-Z0-9_]+", user_docs()):
        yield f"variable {name}", name in known or name.startswith(STOP_PREFIX)


def config_keys() -> Facts:
    text = section(released("docs/configuration.md"), "The config file")
    document = yaml.safe_load(text.partition("```yaml")[2].partition("```")[0])
    keys: list[str] = []
    for name, cell in re.findall(r"(?m)^\| `([\w-]+)` \|(.*)", text):
        keys = keys * ("the same" in cell) + re.findall(r"`([\w-]+)`", cell)
        document[name] = dict.fromkeys(keys)
    with TemporaryDirectory() as folder:
        (file := Path(folder, "config")).write_text(json.dumps(document))
        unknown = {warning.name for warning in load_config_file(file)[1]}
    for key in key_paths(document):
        yield f"config key {key}", key not in unknown


def key_paths(document: object, parent: str = "") -> Iterator[str]:
    if isinstance(document, dict):
        for key, value in document.items():
            yield parent + key
            yield from key_paths(value, f"{parent}{key}.")


def served() -> Facts:
    """HTTP pages and metrics. Many metrics have no sample on a new node, so all are given one."""
    everything = Metrics(MetricsLevel.EXTENSIVE)
    for collector in everything.registry.collectors.values():
        if hasattr(collector, "read_from"):
            collector.read_from(lambda: 1)
        elif hasattr(collector, "read_all_from"):
            collector.read_all_from(lambda each=collector: {tuple(each.labels): 1})
        elif labels := getattr(collector, "_labels", ()):
            collector.labels(*labels)
    page = everything.render().decode()
    flag_row = re.search(r"\| `--listen-metrics-urls`.*", released("docs/configuration.md"))[0]
    with testing.server() as node:
        for path in re.findall(r"`GET (/[\w/]+)", user_docs()) + re.findall(r" (/\w+)", flag_row):
            yield f"page {path}", fetch(node.port, path)[0] == 200
        page += fetch(node.port, "/metrics")[1]
    found = {
        name: (kind, set(re.findall(r'[{,](\w+)="', sample)) - {"le"})
        for name, kind, sample in re.findall(r"(?m)^# TYPE (\w+) (\w+)\n(\w.*)", page)
    }
    rows = r"(?m)^\| `(\w+)` \| (gauge|counter|histogram) \|(.*?)\|"
    for name, kind, labels in re.findall(rows, released("docs/metrics.md")):
        yield f"metric {name}", found.get(name) == (kind, set(re.findall(r"\w+", labels)))


def status_and_log() -> Facts:
    for code in re.findall(r"(?m)^### ([a-z0-9-]+)$", released("docs/status-codes.md")):
        yield f"status code {code}", code in StatusCode
    rows = r"(?m)^\| `(.+?)` \| (?:debug|info|warn|error) "
    for event in re.findall(rows, released("docs/logs.md")):
        yield f"log event {event}", event in LogEvent
    known = set(json_names(NodeStatus))
    paragraph = re.search(r"(?s)`-o json` prints.*?\.\nThere", released("docs/status.md"))[0]
    elsewhere = r"`([\w.]+)` in (?:JSON|`kvshim status -o json)|status -o json`[\w ]*`([\w.]+)`"
    shown = re.findall(r"`([a-z_.]+)`", paragraph)
    for path in (*shown, *map("".join, re.findall(elsewhere, user_docs()))):
        yield f"JSON of status {path}", known.issuperset(path.split("."))


def json_names(kind: object) -> Iterator[str]:
    """The keys and the values of enums that the JSON of a type can have, at any depth."""
    if is_dataclass(kind):
        for field in json_values._fields(kind):
            yield field.key
            yield from json_names(field.kind)
    yield from (member.value for member in getattr(kind, "__members__", {}).values())
    for argument in get_args(kind):
        yield from json_names(argument)


def make_targets() -> Facts:
    command = ["make", "--print-data-base", "--question", "--no-builtin-rules", "Makefile"]
    rules = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    for target in re.findall(r"(?m)(?:^ *|`)make ([a-z][\w-]*)(?=`|$|  | [A-Z]+=)", user_docs()):
        # .PHONY alone would list it too, but without prerequisites or a recipe.
        rule = rf"(?m)^{target}:( \S|\n(#.*\n)*\t)"
        yield f"make {target}", bool(re.search(rule, rules.stdout))


def python_names() -> Facts:
    names = [*_testing_names(), *_library_names()]
    names += re.findall(r"python -m ((?:pglog|raft|kvshim)[\w.]+)", user_docs())
    for name in names:
        yield f"Python name {name}", _exists(name)
    for name in re.findall(r"(?m)^\| `(etcd\w*)` \|", released("docs/testing.md")):
        kind = type(getattr(pytest_plugin, name, None)).__name__
        yield f"pytest fixture {name}", "Fixture" in kind


def _testing_names() -> Iterator[str]:
    page = released("docs/testing.md")
    yield from map(".".join, re.findall(r"(?m)^from (kvshim[\w.]*) import (\w+)", page))
    table = page.partition("` gives |")[2].partition("\n\n")[0]
    for cell in re.findall(r"(?m)^\| (`.*?) \|", table):
        yield from (f"kvshim.testing.Server.{name}" for name in re.findall(r"`(\w+)", cell))


def _library_names() -> Iterator[str]:
    example = released("docs/dev/raft.md").partition("```python")[2].partition("```")[0]
    for variable, member in re.findall(r"\b(node|ready)\.(\w+)", example):
        yield f"raft.core.{variable.title()}.{member}"
    for package in ("raft", "pglog"):
        text = section(released(f"docs/dev/{package}.md"), "The interface across releases")
        yield from re.findall(rf"`({package}\.[\w.]+)`", text)
    for name in re.findall(r"`([A-Z][\w.]+)`", text):
        yield _where_defined(name, "pglog")
    interface = section(released("docs/dev/raft.md"), "The interface across releases")
    for modules, names in re.findall(r"(?m)^\| (`.*) \| (.*) \|", interface):
        paths = [name.replace(".", "/") for name in re.findall(r"`([\w.]+)`", modules)]
        files = [file for path in paths for file in (f"{path}.py", f"{path}/__init__.py")]
        for file in git("ls-tree", "--name-only", COMMIT, *files).split():
            module = file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
            exported = re.search(r"(?ms)^__all__ = (\[.*?\])", released(file))
            exported = ast.literal_eval(exported[1]) if exported else []
            defined = exported + re.findall(r"(?m)^(?:class|def) (\w+)", released(file))
            shown = exported if "all that" in names else re.findall(r"`(\w+)`", names)
            yield from (f"{module}.{name}" for name in shown if len(paths) == 1 or name in defined)


def _where_defined(name: str, package: str) -> str:
    found = git("grep", "-lw", f"^class {name.partition('.')[0]}", COMMIT, "--", package)
    return f"{found.strip().partition(':')[2].removesuffix('.py').replace('/', '.')}.{name}"


def _exists(name: str) -> bool:
    owner, _, member = name.rpartition(".")
    with suppress(ImportError, AttributeError):
        if member not in getattr(pkgutil.resolve_name(owner), "__static_attributes__", ()):
            pkgutil.resolve_name(name)
        return True
    return False


def deployment_values() -> Facts:
    """The docs refer to these two files for all values."""
    for kind, path in (
        ("Helm value", "deploy/helm/kvshim/values.yaml"),
        ("Ansible variable", "deploy/ansible/roles/kvshim/defaults/main.yml"),
    ):
        known = set(key_paths(yaml.safe_load((REPOSITORY / path).read_text())))
        for key in key_paths(yaml.safe_load(released(path))):
            yield f"{kind} {key}", key in known


CHECKS = (
    *(commands, node_flags, variables, config_keys, served, status_and_log),
    *(make_targets, python_names, deployment_values),
)
