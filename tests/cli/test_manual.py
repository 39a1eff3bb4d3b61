"""The installed manual, and the way from a message to its page."""

import errno
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.base.manual import REFERENCE, command_for
from kvshim.cli.main import main
from kvshim.cli.output import say, say_json
from kvshim.notifications.messages import Occasion, compose
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, lines_of

ROOT = Path(__file__).parents[2]
PAGES = [*sorted(ROOT.glob("docs/*.md")), *sorted(ROOT.glob("docs/dev/*.md"))]


@pytest.fixture
def printed(capsys):
    def printed(command):
        assert main(command.split()[1:]) == 0, command
        out, err = capsys.readouterr()
        assert err == ""
        return out

    return printed


def test_manual_lists_and_shows_every_page(printed):
    listed = [line.split()[0] for line in printed("kvshim help manual").splitlines()[2:]]
    assert len(listed) == len(PAGES)
    for name, page in zip(listed, PAGES, strict=True):
        assert printed(f"kvshim help manual {name}").split() == page.read_text().split()


def test_manual_shows_a_section_with_its_subsections_also_by_a_link(printed, tmp_path, monkeypatch):
    section = "## A `b`?\n```sh\n# comment\n```\n### Below\ntext\n"
    (tmp_path / "x.md").write_text(f"# X\n{section}\n## Next\n")
    monkeypatch.setattr("kvshim.cli.manual.pages", lambda: {"x": tmp_path / "x.md"})
    for words in ("x a-b", "x A b", "x.md#a-b", "docs/x.md#a-b", "../x.md#a-b"):
        assert printed(f"kvshim help manual {words}") == section


@pytest.mark.parametrize("path", ["docs/dev/threads.md", "docs/threads.md"])
def test_page_for_maintainers_is_shown_with_or_without_its_folder(path, printed):
    page = (ROOT / "docs/dev/threads.md").read_text()
    assert printed(f"kvshim help manual {path}").split() == page.split()
    assert command_for(REFERENCE.fullmatch(path)) == "kvshim help manual threads"


@pytest.mark.parametrize(
    ("words", "advised"),
    [
        ("recovry", "kvshim help manual recovery"),
        ("helm gorw", "kvshim help manual helm grow"),
        ("../../LICENSE", "kvshim help manual"),
    ],
)
def test_unknown_page_or_section_gets_a_command_that_works(words, advised, printed, capsys):
    assert main(["help", "manual", *words.split()]) == 2
    err = capsys.readouterr().err
    assert says(err, wording("help.unknown_page"))
    assert re.search(rf"{advised}(\?| shows)", err)
    assert printed(advised)


def test_every_page_and_section_that_a_message_names_can_be_shown(printed):
    files = [path for name in ("kvshim", "deploy") for path in (ROOT / name).rglob("*")]
    texts = (path.read_text() for path in files if path.suffix in (".py", ".txt", ".yml", ".yaml"))
    commands = {command_for(each) for text in texts for each in REFERENCE.finditer(text)}
    assert len(commands) > 30
    for command in sorted(commands):
        assert printed(command).startswith("#")


def test_every_page_and_section_that_the_previous_release_names_can_be_shown(printed):
    try:
        text = lines_of(RELEASES[PREVIOUS_RELEASE], ".md", "kvshim", "deploy")
    except NoHistory as error:
        pytest.skip(str(error))
    commands = {command_for(each) for each in REFERENCE.finditer(text)}
    assert len(commands) > 30
    for command in sorted(commands):
        assert printed(command).startswith("#")


def test_help_names_commands_instead_of_files(printed):
    topics = ["flags", "man", *map(str, StatusCode)]
    text = "".join(printed(f"kvshim help {topic}") for topic in topics)
    assert re.findall(r"\S*\.md\b", text) == []
    commands = set(re.findall(r"(?m)^  (kvshim help manual .*)", text))
    assert len(commands) > 20
    for command in sorted(commands):
        assert printed(command).startswith("#")


def test_error_that_names_a_page_ends_with_the_command_that_shows_it(
    printed, capsys, tmp_path, monkeypatch
):
    monkeypatch.setattr("kvshim.machine.kubernetes.distributions.ROOT", tmp_path)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    assert main(["migrate", "plan"]) == 1
    note = capsys.readouterr().err.splitlines()[-1]
    assert says(note, wording("help.to_read", name="docs/without-setup.md#migrate-by-hand"))
    assert printed(note.partition("run: ")[2]).startswith("## Migrate by hand")


def test_main_process_of_a_container_names_its_image_for_the_manual(capsys, monkeypatch):
    monkeypatch.setattr("os.getpid", lambda: 1)
    say("see docs/helm.md")
    assert says(capsys.readouterr().err, wording("help.to_read", where="… container of this image"))


def test_output_that_looks_like_a_page_is_not_changed(capsys):
    say("docs/helm.md")
    assert capsys.readouterr().out == "docs/helm.md\n"
    say("docs/mine.md /srv/docs/helm.md")
    say_json("docs/helm.md")
    assert capsys.readouterr().err == ""


def test_message_is_printed_although_the_manual_cannot_be_listed(capsys, monkeypatch):
    def pages():
        raise OSError(errno.EMFILE, "no descriptor")

    monkeypatch.setattr("kvshim.base.manual.pages", pages)
    say("see docs/helm.md")
    assert capsys.readouterr() == ("see docs/helm.md\n", "")


def test_notification_that_names_a_page_has_the_command_that_shows_it():
    cause = StatusCode.NO_QUORUM.cause("no quorum", "see docs/two-nodes.md")
    body = compose(Occasion.PROBLEM, [cause], "nothing", "From a").body
    assert says(body, wording("help.to_read", command="kvshim help manual two-nodes"))


@pytest.mark.long
@pytest.mark.ci
def test_wheel_from_the_source_package_shows_the_manual_without_the_clone(tmp_path):
    """The Debian package and the images install such a wheel."""
    build = [sys.executable, "-m", "build", "--quiet", "--no-isolation", "--outdir", tmp_path, ROOT]
    subprocess.run(build, check=True)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(tmp_path / "site")
    package = tmp_path / "site/kvshim"
    installed = {path.relative_to(package) for path in package.glob("docs/**/*") if path.is_file()}
    assert installed == {path.relative_to(ROOT) for path in PAGES}
    assert sorted(path.parent.name for path in tmp_path.glob("site/*/__init__.py")) == [
        "kvshim",
        "pglog",
        "raft",
    ]
    (tmp_path / "site/kvshim/docs/helm.md").write_text("installed\n")
    show = [sys.executable, "-m", "kvshim.cli.main", "help", "manual", "helm"]
    assert subprocess.check_output(show, cwd=tmp_path / "site") == b"installed\n"


def test_docker_build_gets_the_manual():
    assert "!docs" in (ROOT / ".dockerignore").read_text().splitlines()
