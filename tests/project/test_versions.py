"""The manual installs this version, and rolls back to the last release."""

import re
import tomllib

import pytest

from conformance.real_cluster.blocks import MARKED, block
from kvshim import __version__
from raft.transport.options import NEWEST_VERSION, OLDEST_VERSION
from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES

ROLLBACKS = ("package-rollback", "kubeadm-roll-back-node")
VERSION = r"\d+\.\d+\.\d+"
INSTALLED = re.compile(rf"(?:kvshim[_:-]|kvshim==|kvshim/etcd:|imageTag: )({VERSION})")


def test_changelog_has_this_version_and_then_every_release():
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    assert project["version"] == __version__
    headings = re.findall(r"(?m)^## (.*)", (REPOSITORY / "CHANGELOG.md").read_text())
    assert headings[0] in (f"{__version__}, not released yet", __version__)
    assert headings[1:] == list(reversed(RELEASES))


def test_each_release_raises_the_peer_protocol_and_speaks_the_previous_one():
    versions = list(dict.fromkeys([*RELEASES, __version__]))
    protocol = len(versions) - versions.index("0.8.0")  # the last release of protocol 1
    assert (protocol - 1, protocol) == (OLDEST_VERSION, NEWEST_VERSION)


def test_changelog_gives_each_release_its_date_and_commit():
    changelog = (REPOSITORY / "CHANGELOG.md").read_text()
    for version in re.findall(rf"(?m)^## ({VERSION})$", changelog):
        expected = rf"## {version}\n\nReleased on \d{{4}}-\d\d-\d\d\."
        if version != __version__:  # a commit cannot name itself
            expected += rf" Commit {RELEASES[version][:8]}\."
        assert re.search(expected, changelog), version


def test_only_the_changelog_says_whether_a_version_is_released():
    claim = re.compile("not released yet|the upcoming|latest release is")
    pages = [REPOSITORY / "README.md", *REPOSITORY.glob("docs/**/*.md")]
    claiming = [page.name for page in pages if claim.search(page.read_text())]
    assert claiming == ["releasing.md"]  # it quotes the changelog's heading


@pytest.mark.parametrize("name", ROLLBACKS)
def test_rollback_installs_the_last_release(name):
    assert set(re.findall(VERSION, block(name))) == {PREVIOUS_RELEASE}


def test_every_other_command_and_manifest_installs_this_version():
    def unless_rollback(marked):
        return "" if marked["words"] in ROLLBACKS else marked[0]

    outdated = [
        f"{path.relative_to(REPOSITORY)}: {found[0]}"
        for pattern in (
            "README.md",
            "compose.yaml",
            "docs/*.md",
            "docs/dev/*.md",
            "deploy/**/*.y*ml",
        )
        for path in REPOSITORY.glob(pattern)
        for found in INSTALLED.finditer(MARKED.sub(unless_rollback, path.read_text()))
        if found[1] != __version__
    ]
    assert outdated == []


def test_packages_replace_a_running_node_from_the_previous_release_on():
    for script in ("deploy/debian/preinst", "deploy/tarball/install"):
        assert f"\nprevious={PREVIOUS_RELEASE}\n" in (REPOSITORY / script).read_text(), script
