"""Prints the facts of the public surface that a version's own tables hold, one a line.

It runs as a script with that version first on the path, so it imports nothing of `tests`, and it
knows the names that the tables had in each release. Facts are small, so that an addition to the
program only adds lines.
"""

import ast
import contextlib
import enum
import importlib
import importlib.util
import inspect
import json
import pkgutil
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import click

import kvshim.cli

Facts = Iterator[str]

DOCUMENTED_PACKAGES = ("raft.core", "kvshim.testing")
"""The manual shows how to use these. Modules that it only describes are not public."""

LEVELS = ("debug", "info", "warn", "error")


def module(*names: str):
    """The first of these modules that this version has; None if it has none."""
    for name in names:
        # A package that an old version lacks would be found in the checkout.
        package = Path(kvshim.__file__).parents[1] / name.partition(".")[0]
        if package.is_dir() and importlib.util.find_spec(name):
            return importlib.import_module(name)
    return None


def flags() -> Facts:
    tables = module("kvshim.config.flag_tables", "kvshim.config.tables")
    for flag in tables.BY_NAME.values():
        name = f"flag --{flag.name}"
        yield f"{name} takes {flag.kind.name.lower()}"
        yield f"{name} defaults to {json.dumps(flag.default)}"
        yield from (f"{name} may be {json.dumps(choice)}" for choice in flag.choices)
        if flag.disposition.name != "REFUSED":
            yield f"{name} is accepted"
        if flag.disposition.name in ("SUPPORTED", "OBEYED"):  # the second up to 0.2.0
            yield f"{name} has an effect"
        yield f"variable {tables.env_name(flag)} sets --{flag.name}"
    gates = module("kvshim.config.feature_gates", "kvshim.config.gates")
    for gate, default in gates.KNOWN_GATES.items():
        yield f"flag --feature-gates has {gate}={json.dumps(default)}"


def config_keys() -> Facts:
    """The keys that a config file may have without a warning."""
    reader = module("kvshim.config.config_file")
    names = module("kvshim.config.flag_tables", "kvshim.config.tables").BY_NAME
    sets = {name: f"--{name}" for name in names}
    document = dict.fromkeys(names)
    for section, keys in reader._SECTIONS.items():
        sets[f"{section}.allowed-cn"] = "the allowed common names"
        sets |= {f"{section}.{key}": f"--{flag}" for key, flag in keys.items()}
        document[section] = dict.fromkeys([*keys, "allowed-cn"])
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(document, file)
        file.flush()
        _, warnings = reader.load_config_file(Path(file.name))
    for key in sets.keys() - {warning.name for warning in warnings}:
        yield f"config {key} sets {sets[key]}"


def commands() -> Facts:
    table = module("kvshim.cli.commands")
    known = table.COMMANDS if table else module("kvshim.cli.main")._COMMANDS
    yield from (f"command {name}" for name in known)
    modules = [
        module(each.name) for each in pkgutil.walk_packages(kvshim.cli.__path__, "kvshim.cli.")
    ]
    found = {v for each in modules for v in vars(each).values() if isinstance(v, click.Command)}
    names = {command: command.name for command in found}
    for group in found:
        for name, command in getattr(group, "commands", {}).items():
            names[command] = f"{group.name} {name}"
            yield f"command {names[command]}"
    for command, name in names.items():
        yield from click_options(name, command)
    if testing := module("kvshim.testing") and module("kvshim.testing.environment"):
        given = testing.for_command("the endpoint").items()
        yield from (
            f"variable {name} is set by with-server" for name, v in given if v == "the endpoint"
        )
    for each in modules:
        if password := getattr(each, "PASSWORD_VARIABLE", None):
            yield from (
                f"variable {password} is the password of {names[value]}"
                for value in vars(each).values()
                if isinstance(value, click.Command)
            )
    # `join` parses its own options, and passes all others on to the node.
    join = module("kvshim.cli.join")
    for option in set(re.findall(r'"(--[a-z-]+)"', inspect.getsource(join))):
        if option not in join._parse(["127.0.0.1:2380", option, "1"]).flags:
            yield f"option join {option}"


def click_options(command: str, parser: click.Command) -> Facts:
    arguments = [each for each in parser.params if isinstance(each, click.Argument)]
    for number, argument in enumerate(arguments, 1):
        yield f"option {command} takes argument {number}"
        if not argument.required:
            yield f"option {command} argument {number} is optional"
    options = [each for each in parser.params if isinstance(each, click.Option)]
    required = sorted(max(each.opts, key=len) for each in options if each.required)
    yield f"option {command} requires {', '.join(required) or 'no option'}"
    for option in options:
        for spelling in (*option.opts, *option.secondary_opts):
            yield f"option {command} {spelling} takes {'no' if option.is_flag else 'a'} value"
        name = max(option.opts, key=len)
        default = computed(option.default) if inspect.isfunction(option.default) else option.default
        if isinstance(default, str | int | float | Path) and default:
            yield f"option {command} {name} defaults to {json.dumps(str(default))}"
        for choice in getattr(option.type, "choices", ()):
            yield f"option {command} {name} may be {json.dumps(choice)}"
        if option.envvar:
            yield f"variable {option.envvar} sets {command} {name}"


def computed(default):
    """A default that depends on the machine, where a node was started without flags."""
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        Path("default.kvshim").mkdir()
        return default()


def api() -> Facts:
    for name in ("rpc_pb2", "lock_pb2", "election_pb2"):
        for service in module(f"kvshim.pb.etcd.{name}").DESCRIPTOR.services_by_name.values():
            yield from (f"route gRPC /{service.full_name}/{each.name}" for each in service.methods)
    for path, method in module("kvshim.gateway.routes").METHODS.items():
        yield f"route POST {path} calls {method}"


def metrics() -> Facts:
    """The page with a sample of every metric: many have none until something happens."""
    registry = module("kvshim.metrics.registry")
    everything = registry.Metrics(registry.MetricsLevel.EXTENSIVE)
    named = getattr(everything.registry, "collectors", None)  # up to 0.2.0: prometheus_client
    for collector in named.values() if named else everything.registry._collector_to_names:
        if hasattr(collector, "read_from"):
            collector.read_from(lambda: 1)
        elif hasattr(collector, "read_all_from"):
            collector.read_all_from(lambda each=collector: {tuple(each.labels): 1})
        elif labels := getattr(collector, "_labelnames", None) or getattr(collector, "_labels", ()):
            collector.labels(*labels)
    for name, kind, labels in metrics_on(everything.render().decode()):
        yield f"metric {name} is a {kind} with labels ({', '.join(labels)})"


def metrics_on(page: str) -> Iterator[tuple[str, str, list[str]]]:
    """Name, type and labels of each metric on a page."""
    for name, kind, sample in re.findall(r"^# TYPE (\w+) (\w+)\n(\w.*)", page, re.MULTILINE):
        yield name, kind, sorted(set(re.findall(r'[{,](\w+)="', sample)) - {"le"})


def calls_in_sources(marker: str) -> Iterator[tuple[str, ast.Call]]:
    """Each call in the modules whose source has `marker`, with the name of its module."""
    root = Path(kvshim.__file__).parents[1]
    for path in (root / "kvshim").rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if marker in source:
            name = ".".join(path.relative_to(root).with_suffix("").parts)
            nodes = ast.walk(ast.parse(source))
            yield from ((name, node) for node in nodes if isinstance(node, ast.Call))


def cause_codes() -> Facts:
    """The values of `causes[].code` in the JSON of `kvshim status`."""
    if (Path(kvshim.__file__).parent / "admin" / "status_codes.py").exists():  # since 0.5.0
        for code in module("kvshim.admin.status_codes").StatusCode:
            yield f"json status .causes[].code may be {json.dumps(code)}"
    for name, call in calls_in_sources("Cause("):
        match call:
            case ast.Call(ast.Name("Cause"), [ast.Constant(code), *_]):
                yield f"json status .causes[].code may be {json.dumps(code)}"
            case ast.Call(ast.Name("Cause"), [ast.Name(constant), *_]) if constant.isupper():
                code = getattr(module(name), constant)
                yield f"json status .causes[].code may be {json.dumps(code)}"


def log_events() -> Facts:
    """Each event's text, and the levels and fields of the calls that name it."""
    logs = module("kvshim.logs")
    events = getattr(logs, "LogEvent", None) or logs.Event
    yield from (f"log {json.dumps(event.value)}" for event in events)
    for _, call in calls_in_sources("Event."):
        match call:
            case ast.Call(
                ast.Attribute(_, level), [ast.Attribute(ast.Name("Event" | "LogEvent"), member)]
            ) if level in LEVELS:
                name = f"log {json.dumps(events[member].value)}"
                yield f"{name} has level {level}"
                yield from (f"{name} has field {each.arg}" for each in call.keywords if each.arg)


def python_names() -> Facts:
    if events := getattr(module("kvshim.logs"), "Event", None):
        yield "python kvshim.logs.Event"
        yield from (f"python kvshim.logs.Event.{name}" for name in events.__members__)
    for package in filter(None, map(module, DOCUMENTED_PACKAGES)):
        for name in package.__all__:
            yield from described(f"{package.__name__}.{name}", getattr(package, name))
    if plugin := module("kvshim.pytest_plugin"):
        for name, value in vars(plugin).items():
            if "fixture" in type(value).__name__.lower():
                yield f"python pytest fixture {name}"
    if (schema := module("pglog.schema")) and '"__main__"' in inspect.getsource(schema):
        yield "python -m pglog.schema"


def described(name: str, value: object) -> Facts:
    """A name, how it is called, and its public attributes."""
    yield f"python {name}"
    if isinstance(value, enum.EnumMeta):
        yield from (f"python {name}.{member}" for member in value.__members__)
    elif inspect.isfunction(value):
        yield from parameters(name, value)
    elif inspect.isclass(value):
        ours = [base for base in value.__mro__ if base.__module__.startswith(("raft", "kvshim"))]
        if any("__init__" in vars(base) or "__new__" in vars(base) for base in ours):
            yield from parameters(name, value)
        for base in ours:
            for member in {*vars(base), *inspect.get_annotations(base)}:
                if not member.startswith("_"):
                    yield from described(f"{name}.{member}", getattr(value, member, None))


def parameters(name: str, function) -> Facts:
    taken = [
        each for each in inspect.signature(function).parameters.values() if each.name != "self"
    ]
    required = []
    for number, each in enumerate(taken, 1):
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"python {name} takes any {each.kind.description} arguments"
            continue
        place = "by keyword" if each.kind is each.KEYWORD_ONLY else f"as argument {number}"
        yield f"python {name} takes {each.name} {place}"
        if each.default is each.empty:
            required.append(each.name)
    yield f"python {name} requires ({', '.join(required)})"


if __name__ == "__main__":
    for part in (flags, config_keys, commands, api, metrics, cause_codes, log_events, python_names):
        for fact in part():
            print(fact)
