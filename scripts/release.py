"""Tests, builds, tags and publishes the commit that is checked out. See docs/dev/releasing.md.

Each step checks the work of those before it, and may be repeated. Only `publish` and `push` change
anything outside the clone. It needs only the standard library, and runs in the checkout's root.
"""

import argparse
import hashlib
import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urljoin

from scripts import gate, registry
from scripts.parts import PartsError

FILES = Path("build/release")
CHECKSUMS = FILES / "SHA256SUMS"
BUILT_COMMIT = FILES / "COMMIT"
REMOTE = "origin"
STEPS = ("check", "test", "build", "tag", "publish", "push")


class ReleaseError(Exception):
    """A step cannot continue. The text says what to do."""


@dataclass(frozen=True, slots=True)
class Release:
    """A version, its commit, and its section of the changelog."""

    version: str
    commit: str
    notes: str

    @property
    def tag(self) -> str:
        """The name of its tag."""
        return f"v{self.version}"


def check() -> Release:
    """The release that is checked out. It must be committed, dated, and the only one of its tag."""
    if changes := gate.uncommitted():
        raise ReleaseError(f"commit or remove these changes first:\n{changes}")
    version = tomllib.loads(Path("pyproject.toml").read_text())["project"]["version"]
    heading, _, notes = Path("CHANGELOG.md").read_text().split("\n## ")[1].partition("\n\n")
    if heading != version or not re.match(r"Released on \d{4}-\d\d-\d\d\.", notes):
        raise ReleaseError(
            f"{version} has no date in CHANGELOG.md: change its heading to '## {version}',"
            " put 'Released on YYYY-MM-DD.' below it, and commit"
        )
    release = Release(version, _output("git", "rev-parse", "HEAD"), notes)
    if not _is_tagged(release):
        return release
    tagged = _output("git", "rev-list", "-1", release.tag)
    if _output("git", "diff", "--name-only", tagged, "HEAD") == str(gate.RESULTS):
        return Release(version, tagged, notes)
    if tagged != release.commit:
        raise ReleaseError(
            f"{release.tag} names another commit: raise the version or, if the tag was never"
            f" pushed, run `git tag -d {release.tag}`"
        )
    return release


def run_tests(release: Release) -> None:
    """Run the gate, except what has already passed on this commit."""
    _run("make", "gate")
    _require_unchanged(release)


def build(release: Release) -> None:
    """Build all files, and record their commit and checksums."""
    if _is_tagged(release):
        _require_tagged_files(release)  # another build would not have the tag's checksums
        return
    _run("make", "release")
    _require_unchanged(release)
    BUILT_COMMIT.write_text(f"{release.commit}\n")
    CHECKSUMS.write_text(f"{_checksums(FILES)}\n")


def tag(release: Release) -> None:
    """Create a local tag whose message has the checksums."""
    if not _is_tagged(release):
        _require_built(release)
        message = f"kvshim {release.version}\n\n{_read(CHECKSUMS)}"
        _run("git", "tag", "--annotate", "--message", message, release.tag, release.commit)
    _require_tagged_files(release)


def publish(release: Release) -> None:
    """Push the tag, and upload the files. They become public once a download of them is intact."""
    if not _is_tagged(release):
        raise ReleaseError(f"{release.tag} does not exist: run the step `tag`")
    _require_tagged_files(release)
    _run("git", "fetch", "--quiet", "--no-tags", REMOTE, "main")
    if _output("git", "rev-list", f"FETCH_HEAD..{release.commit}"):
        raise ReleaseError(f"this commit is not on {REMOTE}'s main: push or merge it first")
    remote_url = _output("git", "remote", "get-url", REMOTE)
    url = json.loads(_output("gh", "repo", "view", remote_url, "--json", "url"))["url"]

    def github(*arguments: str) -> str:
        return _output("gh", "release", *arguments, "--repo", url)

    listed = json.loads(github("list", "--limit", "1000", "--json", "tagName,isDraft"))
    existing = next((entry for entry in listed if entry["tagName"] == release.tag), None)
    is_public = existing is not None and not existing["isDraft"]

    _run("git", "push", REMOTE, f"refs/tags/{release.tag}")
    if existing is None:
        notes = _with_absolute_links(release.notes, f"{url}/blob/{release.tag}/CHANGELOG.md")
        title = f"kvshim {release.version}"
        github("create", release.tag, "--draft", "--verify-tag", "--title", title, "--notes", notes)
    if not is_public:
        github("upload", release.tag, "--clobber", *map(str, sorted(FILES.iterdir())))
    with tempfile.TemporaryDirectory(dir=FILES.parent) as downloaded:
        github("download", release.tag, "--dir", downloaded)
        if not _has_checksums(Path(downloaded), _read(CHECKSUMS)):
            raise ReleaseError(
                f"the files of {release.tag} at {url}/releases differ from {FILES}:"
                " if it is still a draft, delete it and run the step `publish` again"
            )
    if not is_public:
        github("edit", release.tag, "--draft=false")


def push(release: Release, repository: str) -> None:
    """Push the tagged images, and then the chart that names them."""
    if not _is_tagged(release):
        raise ReleaseError(f"{release.tag} does not exist: run the step `tag`")
    _require_tagged_files(release)
    if not (archives := sorted(FILES.glob("*.oci.tar"))):
        raise ReleaseError(f"{FILES} has no images: check what `make release` builds")
    for program in ("podman", "helm"):
        _require_program(program)
    registry.push_images(archives, release.version, repository)
    registry.push_chart(release.version, repository)


def _require_program(name: str) -> None:
    if shutil.which(name) is None:
        raise ReleaseError(f"{name} is not in PATH: install it")


def _require_unchanged(release: Release) -> None:
    if check() != release:
        raise ReleaseError("another commit was checked out meanwhile: run the step again")


def _require_no_failure() -> None:
    if failed := " ".join(gate.failed()):
        raise ReleaseError(
            f"{gate.RESULTS} records a failure of: {failed}. Fix it, and run the step `test`"
        )


def _require_tested() -> None:
    if untested := gate.blocking_release():
        raise ReleaseError(
            f"not passed on this commit with strict skips: {' '.join(untested)}."
            " Run the step `test`, or pass --tested-elsewhere"
        )


def _require_built(release: Release) -> None:
    if _read(BUILT_COMMIT) != release.commit or not _has_checksums(FILES, _read(CHECKSUMS)):
        raise ReleaseError(f"{FILES} is not an intact build of this commit: run the step `build`")


def _require_tagged_files(release: Release) -> None:
    tagged = _output("git", "tag", "--list", "--format=%(contents:body)", release.tag)
    if not tagged or not _has_checksums(FILES, tagged):
        raise ReleaseError(
            f"{FILES} differs from the checksums in {release.tag}: put those files back or, if the"
            f" tag was never pushed, run `git tag -d {release.tag}` and the step `build`"
        )


def _is_tagged(release: Release) -> bool:
    return bool(_output("git", "tag", "--list", release.tag))


def _has_checksums(folder: Path, expected: str) -> bool:
    """Whether the folder has exactly these files, and lists them in its SHA256SUMS."""
    return _read(folder / CHECKSUMS.name) == expected and _checksums(folder) == expected


def _checksums(folder: Path) -> str:
    lines = []
    for path in sorted(folder.iterdir()):
        if path.name != CHECKSUMS.name:
            with path.open("rb") as file:
                lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}")
    return "\n".join(lines)


def _with_absolute_links(markdown: str, page_url: str) -> str:
    return re.sub(r"\]\(([^)\s]+)\)", lambda link: f"]({urljoin(page_url, link[1])})", markdown)


def _read(path: Path) -> str:
    return path.read_text().strip() if path.exists() else ""


def _run(*command: str) -> None:
    subprocess.run(command, check=True)


def _output(*command: str) -> str:
    _require_program(command[0])
    return subprocess.check_output(command, text=True).rstrip()


def _parse(arguments: list[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m scripts.release", description=__doc__)
    parser.add_argument("steps", nargs="+", choices=STEPS)
    parser.add_argument(
        "--tested-elsewhere", action="store_true", help="tag without a recorded pass of the gate"
    )
    parser.add_argument("--to", type=str.lower, metavar="HOST/OWNER/NAME", help="for the step push")
    options = parser.parse_args(arguments)
    if "push" in options.steps and not options.to:
        parser.error("the step push needs --to")
    return options


def main(arguments: list[str] | None = None) -> int:
    """Run the given steps in order. Returns 1 at the first that fails."""
    options = _parse(arguments)
    try:
        for step in options.steps:
            release = check()
            if step not in ("test", "build"):
                _require_no_failure()
            match step:
                case "test":
                    run_tests(release)
                case "build":
                    build(release)
                case "tag":
                    if not options.tested_elsewhere:
                        _require_tested()
                    tag(release)
                case "publish":
                    publish(release)
                case "push":
                    push(release, options.to)
            print(f"{step}: done for {release.tag} at {release.commit[:8]}", flush=True)
    except (ReleaseError, PartsError, OSError) as error:
        print(f"release: {error}", file=sys.stderr)
        return 1
    except subprocess.CalledProcessError as error:
        command = shlex.join(error.cmd[:2])
        print(f"release: `{command}` failed: fix that, and run the step again", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
