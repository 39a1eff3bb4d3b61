"""Builds the Go programs of the conformance checks, into `build/` at the repository's root.

`python conformance/build.py [target ...]` builds the given targets, or all. Needs only the standard
library, so that it runs before `make setup`. A target with unchanged inputs is skipped without
asking Go. Otherwise Go's build cache decides what to compile.
"""

import argparse
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

HERE = Path(__file__).resolve().parent
BUILD_DIR = HERE.parent / "build"

KUBERNETES_VERSION = "1.38.0"
KUBERNETES_RELEASED = "2026-12-16T13:24:43Z"
"""Stamped instead of the time of the build: a fixed value keeps the link step cacheable."""


@dataclass(frozen=True, slots=True)
class Target:
    """A program: its Go module, its package, and the options for the linker."""

    name: str
    module: str
    package: str
    ldflags: str = "-s -w"
    hint: str = ""
    tags: str = ""
    verb: ClassVar[tuple[str, ...]] = ("build",)


class TestsTarget(Target):
    """A program that runs the tests of a package."""

    __test__ = False  # the class name looks like a test to pytest
    verb = ("test", "-c")


def _kubernetes_ldflags() -> str:
    """Stamp the version of a release build. Without it the server calls itself v0.0.0, and the
    emulated version, the feature gates and kubectl's version check do not work."""
    major, minor, _ = KUBERNETES_VERSION.split(".", 2)
    stamped = {
        "gitVersion": f"v{KUBERNETES_VERSION}",
        "gitMajor": major,
        "gitMinor": minor,
        "gitTreeState": "archive",
        "buildDate": KUBERNETES_RELEASED,
    }
    package = "k8s.io/component-base/version"
    return "-s -w " + " ".join(f"-X {package}.{name}={value}" for name, value in stamped.items())


TARGETS = {
    target.name: target
    for target in (
        Target("etcd", "etcd", "./cmd/etcd"),
        Target("etcdctl", "etcd", "go.etcd.io/etcd/etcdctl/v3"),
        Target("etcdutl", "etcd", "go.etcd.io/etcd/etcdutl/v3"),
        Target("kine", "kine", "github.com/k3s-io/kine"),
        Target("h2spec", "h2spec", "github.com/summerwind/h2spec/cmd/h2spec"),
        Target("gofakes3", "backup", "github.com/johannesboyne/gofakes3/cmd/gofakes3"),
        Target("age", "backup", "filippo.io/age/cmd/age"),
        Target("age-keygen", "backup", "filippo.io/age/cmd/age-keygen"),
        Target("story-go", "clients/go", "."),
        Target("recipes", "recipes", "."),
        TestsTarget("storage-suites", "storage", ".", hint="3 minutes on 2 cores the first time"),
        *(
            TestsTarget(
                f"suites-{package}",
                "suites",
                f"go.etcd.io/etcd/tests/v3/{package}",
                hint="2 minutes on 2 cores the first time",
                tags="e2e",
            )
            for package in ("common", "e2e")
        ),
        TestsTarget("suites-histories", "suites", "."),
        Target("envtest", "envtest", ".", hint="a minute once kube-apiserver is built"),
        Target("coredns", "coredns", ".", hint="a minute or two the first time"),
        Target(
            "kube-apiserver",
            "kubernetes",
            "./cmd/kube-apiserver",
            _kubernetes_ldflags(),
            "10 to 15 minutes on 2 cores the first time",
        ),
        Target(
            "kubeadm",
            "kubernetes",
            "./cmd/kubeadm",
            _kubernetes_ldflags(),
            "5 minutes on 2 cores the first time",
        ),
        Target("kubeadm-copy", "kubernetes", "./cmd/kubeadm-copy"),
    )
}


OPTIONAL = (
    *("coredns", "envtest", "kubeadm", "kubeadm-copy"),
    *("suites-common", "suites-e2e", "suites-histories"),
)
"""Built only by name, or by the test that runs them."""

WITH_C = ("kine",)
"""The published program has its SQLite in C. All others need no C compiler, and are the same
everywhere."""


def binary(name: str) -> Path:
    """The path of the program with this name."""
    return BUILD_DIR / TARGETS[name].name


def build(target: Target) -> None:
    """Build one target unless it is up to date. Raises CalledProcessError if Go fails."""
    out, stamp = binary(target.name), BUILD_DIR / f".{target.name}.inputs"
    with _lock(target.name):
        inputs = _inputs_digest(target)
        if out.exists() and stamp.exists() and stamp.read_text() == inputs:
            print(f"{target.name}: up to date", flush=True)
            return
        print(f"{target.name}: building" + (f" ({target.hint})" if target.hint else ""), flush=True)
        started = time.monotonic()
        _go_build(target, out)
        stamp.write_text(inputs)
        print(f"{target.name}: built in {time.monotonic() - started:.0f} s", flush=True)


def sources_of(target: Target, package: str) -> Path:
    """The folder of a package, at the version that the target is built with."""
    return Path(_go(target, ["list"], ["-f", "{{.Dir}}", package]).strip())


def _go_build(target: Target, out: Path) -> None:
    options = ["-trimpath", "-buildvcs=false", "-tags", target.tags, "-ldflags", target.ldflags]
    _go(target, target.verb, [*options, "-o", str(out), target.package])


def _go(target: Target, verb: Sequence[str], arguments: Sequence[str]) -> str:
    """Run Go in the target's module, and return its output."""
    command = ["go", *verb, "-mod=readonly", *arguments]
    environment = {**os.environ, "CGO_ENABLED": "1" if target.name in WITH_C else "0"}
    return subprocess.check_output(command, cwd=HERE / target.module, env=environment, text=True)


def _inputs_digest(target: Target) -> str:
    """A digest of the repository's files that the binary depends on. go.sum pins the others."""
    module = HERE / target.module
    files = [module / "go.mod", module / "go.sum"]
    if target.package.startswith("."):
        files += sorted((module / target.package).rglob("*.go"))
    digest = hashlib.sha256(f"{target}\n{_go_version()}".encode())
    for file in files:
        digest.update(f"\n{file.relative_to(HERE)}\n".encode())
        digest.update(file.read_bytes())
    return digest.hexdigest()


def _go_version() -> str:
    command = ["go", "env", "GOVERSION", "GOOS", "GOARCH"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@contextmanager
def _lock(name: str) -> Iterator[None]:
    """Hold a program's lock, so that concurrent runs build it only once."""
    BUILD_DIR.mkdir(exist_ok=True)
    with (BUILD_DIR / f".{name}.lock").open("w") as handle:
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield


def main() -> int:
    """Build the given targets. Returns 1, with one sentence, if that is not possible."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("targets", nargs="*", metavar="target", help=f"of {', '.join(TARGETS)}")
    names = parser.parse_args().targets or [name for name in TARGETS if name not in OPTIONAL]
    if unknown := [name for name in names if name not in TARGETS]:
        parser.error(f"unknown target {unknown[0]!r}; choose from {', '.join(TARGETS)}")
    if shutil.which("go") is None:
        print("build: no `go` in PATH; the conformance programs need Go 1.27 or newer")
        return 1
    for name in names:
        try:
            build(TARGETS[name])
        except subprocess.CalledProcessError as failure:
            print(f"{name}: go failed with exit code {failure.returncode}")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
