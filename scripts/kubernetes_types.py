"""Generates kvshim/inspection/kubernetes/types.json from Kubernetes' Go modules.

    python -m scripts.kubernetes_types            write the table
    python -m scripts.kubernetes_types --check    exit 1 if the committed table is stale

Needs Go, and grpcio-tools (a development dependency). conformance/kubernetes/go.mod pins the
version. The table holds names, numbers and types only, from three sources:

- `generated.proto` has the numbers and types of fields.
- Go's struct tags have their names in JSON, and say which are left out when they are zero.
- The API server's discovery document has the resources and their short names.

`kvshim.inspection.kubernetes.table` describes the format.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorSet

ROOT = Path(__file__).resolve().parent.parent
TABLE = ROOT / "kvshim/inspection/kubernetes/types.json"

SCALARS = {
    FieldDescriptorProto.TYPE_BOOL: "bool",
    FieldDescriptorProto.TYPE_BYTES: "bytes",
    FieldDescriptorProto.TYPE_INT32: "int32",
    FieldDescriptorProto.TYPE_INT64: "int64",
    FieldDescriptorProto.TYPE_STRING: "string",
}
# Messages with a JSON form of their own, which `kvshim.inspection.kubernetes.protobuf` implements.
SPECIAL = {
    "meta.v1.Time": "time",
    "meta.v1.MicroTime": "microtime",
    "meta.v1.Duration": "duration",
    "meta.v1.FieldsV1": "json",
    "runtime.RawExtension": "json",
    "resource.Quantity": "quantity",
    "intstr.IntOrString": "intorstring",
}
# Go's `type X []string`, which protobuf wraps in a message.
STRING_LISTS = ("ExtraValue", "AttestationValue", "Verbs")

Field = list[int | str]


@dataclass(frozen=True, slots=True)
class Module:
    version: str
    folder: Path


def module(name: str) -> Module:
    """The pinned version of a Go module, downloaded if the module cache lacks it."""
    command = ["go", "mod", "download", "-json", name]
    found = json.loads(subprocess.check_output(command, cwd=ROOT / "conformance" / "kubernetes"))
    return Module(found["Version"], Path(found["Dir"]))


def descriptors(modules: dict[str, Module]) -> Iterator[tuple[str, Path, DescriptorProto]]:
    """Every message, with its package and the folder of its Go sources."""
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary)
        (root / "k8s.io").mkdir()
        for name, each in modules.items():
            (root / name).symlink_to(each.folder)
        api = modules["k8s.io/api"].folder
        files = [f"k8s.io/api/{path.relative_to(api)}" for path in api.rglob("generated.proto")]
        protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{root}", "--include_imports"]
        done = subprocess.run(
            [*protoc, f"--descriptor_set_out={root}/set", *sorted(files)],
            capture_output=True,  # it warns of every unused import
            text=True,
            check=False,
        )
        if done.returncode:
            sys.exit(done.stderr)
        for file in FileDescriptorSet.FromString((root / "set").read_bytes()).file:
            for message in file.message_type:
                yield file.package, (root / file.name).parent.resolve(), message


def short(full_name: str) -> str:
    """`core.v1.Pod` for `.k8s.io.api.core.v1.Pod`."""
    return re.sub(r"^\.?k8s\.io\.(api|apimachinery\.pkg(\.(apis|api|util))?)\.", "", full_name)


@cache
def go_tags(folder: Path) -> dict[tuple[str, int], tuple[str, bool]]:
    """By struct and field number: the name in JSON, and whether a zero value is left out."""
    tags = {}
    for path in sorted(folder.glob("*.go")):
        if path.name.startswith(("generated", "zz_")) or path.name.endswith("_test.go"):
            continue
        text = path.read_text()
        # An older version of a group may declare `type MatchCondition v1.MatchCondition`.
        for struct, version, original in re.findall(r"^type (\w+) (v\d\w*)\.(\w+)$", text, re.M):
            for (name, number), tag in go_tags(folder.with_name(version)).items():
                if name == original:
                    tags[struct, number] = tag
        structs = re.findall(r"^type (\w+) struct \{\n(.*?)^\}", text, re.M | re.S)
        for struct, body in structs:
            for declaration, tag in re.findall(r"^\t([\w*][^`\n]*)`([^`\n]*)`", body, re.M):
                if number := re.search(r'protobuf:"\w+,(\d+)', tag):
                    words = declaration.split()
                    in_json = re.search(r'json:"([^"]*)"', tag)
                    name, *options = (in_json[1] if in_json else "").split(",")
                    if not name and len(words) > 1 and "inline" not in options:
                        name = words[0]
                    omitted = {"omitempty", "omitzero"} & set(options)
                    # A pointer is on the wire only if it is set, and then JSON has its zero too.
                    tags[struct, int(number[1])] = (name, bool(omitted) and words[-1][0] != "*")
    return tags


def type_of(field: FieldDescriptorProto, message: DescriptorProto) -> str:
    if field.type != FieldDescriptorProto.TYPE_MESSAGE:
        name = SCALARS[field.type]
    else:
        name = short(field.type_name)
        last = name.rpartition(".")[2]
        for entry in message.nested_type:
            if entry.name == last:
                return "map:" + type_of(entry.field[1], entry)
        name = "strings" if last in STRING_LISTS else SPECIAL.get(name, name)
    return "list:" + name if field.label == FieldDescriptorProto.LABEL_REPEATED else name


def messages_and_groups(
    modules: dict[str, Module],
) -> tuple[dict[str, list[Field]], dict[str, str]]:
    """All kinds with metadata and the messages below them; and the package of each apiVersion."""
    found = {
        short(f"{package}.{message.name}"): (folder, message)
        for package, folder, message in descriptors(modules)
    }
    messages: dict[str, list[Field]] = {}

    def add(name: str, above: tuple[str, ...]) -> None:
        if name in messages or name in above or name not in found:
            return
        folder, message = found[name]
        fields: list[Field] = []
        for field in sorted(message.field, key=lambda field: field.number):
            in_json, omitted = go_tags(folder)[message.name, field.number]
            kind = type_of(field, message)
            add(kind.rpartition(":")[2], (*above, name))
            fields.append([field.number, in_json, kind])
            if omitted and kind in SCALARS.values():
                fields[-1].append("omitempty")
        messages[name] = fields

    groups = {}
    for name, (folder, message) in found.items():
        has_metadata = any(field.type_name.endswith(".ObjectMeta") for field in message.field)
        if has_metadata and folder.is_relative_to(modules["k8s.io/api"].folder.resolve()):
            add(name, ())
            (group,) = re.findall(r'GroupName = "(.*)"', (folder / "register.go").read_text())
            groups[f"{group}/{folder.name}".lstrip("/")] = name.rpartition(".")[0]
    return messages, groups


def resources(kubernetes: Module) -> dict[str, list[object]]:
    """The resources that are stored: only these can be watched."""
    discovery = kubernetes.folder / "api" / "discovery"
    found: dict[str, list[object]] = {}
    for path in [discovery / "api__v1.json", *sorted(discovery.glob("apis__*__*.json"))]:
        document = json.loads(path.read_text())
        group = document["groupVersion"].rpartition("/")[0]
        for each in document["resources"]:
            if "watch" in each["verbs"]:
                row = [group, each["kind"], each["namespaced"], each.get("shortNames", [])]
                found.setdefault(each["name"], row)  # events are in two groups, and stored once
    return found


def generate() -> str:
    modules = {name: module(name) for name in ("k8s.io/api", "k8s.io/apimachinery")}
    kubernetes = module("k8s.io/kubernetes")
    messages, groups = messages_and_groups(modules)
    about = {
        "generator": "scripts/kubernetes_types.py; do not edit",
        "kubernetes": kubernetes.version.removeprefix("v"),
        "licence": "Copyright The Kubernetes Authors, Apache License 2.0",
        "source": "names, numbers and types from k8s.io/api, k8s.io/apimachinery and "
        "k8s.io/kubernetes",
    }
    sections = {
        "about": about,
        "resources": resources(kubernetes),
        "packages": groups,
        "messages": messages,
    }
    # One entry a line, so that a new version of Kubernetes gives a readable diff.
    parts = [
        f'"{title}":{{\n'
        + ",\n".join(
            f'"{name}":{json.dumps(section[name], separators=(",", ":"))}'
            for name in sorted(section)
        )
        + "\n}"
        for title, section in sections.items()
    ]
    return "{\n" + ",\n".join(parts) + "\n}\n"


def main() -> None:
    parser = argparse.ArgumentParser(description="Generate the table of Kubernetes' types.")
    parser.add_argument("--check", action="store_true", help="only compare with the committed one")
    if not parser.parse_args().check:
        TABLE.write_text(generate())
    elif TABLE.read_text() != generate():
        sys.exit(f"{TABLE.relative_to(ROOT)} is stale: run `python -m scripts.kubernetes_types`")


if __name__ == "__main__":
    main()
