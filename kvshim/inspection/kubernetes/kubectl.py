"""Command lines for kubectl, as words."""

import json
from enum import StrEnum

from kvshim.base.text import shell
from kvshim.inspection.kubernetes.keys import Name

Command = list[str]


class Join(StrEnum):
    """The only words that the shell interprets."""

    PIPE = "|"
    OR = "||"


class Once(Command):
    """A command that fails when it is repeated. `check` succeeds if its work is done."""

    def __init__(self, command: Command, check: Command) -> None:
        super().__init__(command)
        self.check = check


def line(command: Command) -> str:
    return " ".join(word if isinstance(word, Join) else shell(word) for word in command)


def kubectl(verb: str, name: Name, *flags: str) -> Command:
    namespace = [f"--namespace={name.namespace}"] if name.namespace else []
    return ["kubectl", verb, f"{name.resource}/{name.name}", *namespace, *flags]


def patch(name: Name, change: object) -> Command:
    kind = "json" if isinstance(change, list) else "merge"
    return kubectl("patch", name, f"--type={kind}", "-p", compact(change))


def patch_from(get: Command, name: Name) -> Command:
    """Patch an object with the output of another command."""
    return [*get, Join.PIPE, *kubectl("patch", name, "--type=merge", "--patch-file=/dev/stdin")]


def literal(content: object) -> str:
    """JSON that a go-template prints as it is. Only a string can contain two opening braces."""
    return compact(content).replace("{{", r"\u007b\u007b")


def if_created(creator: str, template: str, subject: str = ".") -> str:
    """A go-template for a patch, which is empty unless that field manager created `subject`.

    An object with nothing but a name has no manager, and nothing to lose.
    """
    return (
        "{{$o := " + subject + "}}"
        "{{$new := not (or (gt (len $o) 3) $o.metadata.labels $o.metadata.annotations)}}"
        "{{range $o.metadata.managedFields}}"
        "{{$new = or $new (eq .manager " + compact(creator) + ")}}{{end}}"
        "{{if $new}}" + template + "{{else}}{}{{end}}"
    )


def versioned(name: Name, api_version: str) -> Name:
    """Without a version, kubectl takes the preferred one, which may need a conversion webhook."""
    version = api_version.rpartition("/")[2]
    return name._replace(resource=name.resource.replace(".", f".{version}.", 1))


def compact(content: object) -> str:
    return json.dumps(content, separators=(",", ":"))
