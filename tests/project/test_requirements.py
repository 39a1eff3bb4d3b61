"""`requirements/` matches pyproject.toml, is complete, and names no registry or path."""

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from scripts.lock import FILES, FOLDER

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def locked(name: str) -> list[tuple[Requirement, int]]:
    """Each package of a file, with the number of its hashes."""
    text = (ROOT / FOLDER / f"{name}.txt").read_text().replace("\\\n", "")
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    return [(Requirement(line.split("--hash")[0]), line.count("--hash=sha256:")) for line in lines]


def asked(extra: str) -> list[Requirement]:
    """The requirements of an extra, including those of our own extras in it."""
    found = []
    for line in PROJECT["project"]["optional-dependencies"][extra]:
        requirement = Requirement(line)
        if requirement.name == PROJECT["project"]["name"]:
            found += [each for inner in requirement.extras for each in asked(inner)]
        else:
            found.append(requirement)
    return found


@pytest.mark.parametrize("name", FILES)
def test_requirements_lock_versions_within_allowed_ranges(name: str):
    needed = [Requirement(line) for line in PROJECT["project"]["dependencies"]]
    needed += [requirement for extra in FILES[name] for requirement in asked(extra)]
    if "wheel" in FILES[name]:
        needed += [Requirement(line) for line in PROJECT["build-system"]["requires"]]
    held = locked(name)
    for requirement in needed:
        versions = [
            str(pinned.specifier).removeprefix("==")
            for pinned, _ in held
            if canonicalize_name(pinned.name) == canonicalize_name(requirement.name)
        ]
        assert any(map(requirement.specifier.contains, versions)), f"{requirement}: `make lock`"


def test_requirements_lock_one_version_of_a_package():
    versions: dict[tuple[str, str], set[str]] = {}
    for name in FILES:
        for pinned, hashes in locked(name):
            assert hashes, pinned
            versions.setdefault((pinned.name, str(pinned.marker)), set()).add(str(pinned.specifier))
    assert {key: found for key, found in versions.items() if len(found) > 1} == {}


@pytest.mark.parametrize("name", FILES)
def test_requirements_name_no_registry_and_no_path(name: str):
    text = (ROOT / FOLDER / f"{name}.txt").read_text()
    assert re.findall(r"://|--(?:extra-)?index-url|--find-links|(?<![\w.])/\w+", text) == []
