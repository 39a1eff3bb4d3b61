"""Log lines have etcd's fields and stable texts, and disabled levels cost nothing."""

import json
import re
import sys
import threading
import timeit
from pathlib import Path

import pytest

from kvshim.base.errors import StorageError
from kvshim.base.text import go_duration
from kvshim.config.errors import ConfigError
from kvshim.config.model import LogConfig, LogFormat, LogLevel, LogRotation
from kvshim.config.url import Scheme, Url
from kvshim.logs import LogEvent, NodeLog, open_logger
from kvshim.logs.rotation import RotatingFile
from tests.support.messages import pattern, wording


@pytest.fixture
def log_file(tmp_path):
    return tmp_path / "node.log"


@pytest.fixture(autouse=True)
def lines_are_written_at_once(monkeypatch):
    """Callers wait for their lines, however busy the machine is."""
    monkeypatch.setattr("kvshim.logs.output.FAST_SECONDS", 60)
    monkeypatch.setattr("kvshim.logs.output.WAIT_SECONDS_MAX", 60)


def open_to(path: Path, level=LogLevel.INFO, form=LogFormat.JSON, rotation=None):
    return open_logger(LogConfig(level, form, (str(path),), rotation))


def lines_of(path: Path) -> list[dict[str, object]]:
    return [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]


def test_log_line_has_etcds_fields_in_etcds_order(log_file):
    open_to(log_file).info(LogEvent.READY, revision=7, took="1ms")
    [line] = lines_of(log_file)
    assert list(line) == ["level", "ts", "msg", "revision", "took"]
    assert line["level"] == "info"
    assert line["msg"] == LogEvent.READY.value
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", str(line["ts"]))


def test_log_line_has_zaps_level_names(log_file):
    log = open_to(log_file, LogLevel.DEBUG)
    log.debug("a")
    log.info("a")
    log.warn("a")
    log.error("a")
    assert [line["level"] for line in lines_of(log_file)] == ["debug", "info", "warn", "error"]


def test_log_line_below_the_level_is_not_written(log_file):
    log = open_to(log_file, LogLevel.WARN)
    log.debug(LogEvent.READY)
    log.info(LogEvent.READY)
    log.warn(LogEvent.SLOW_FSYNC)
    assert [line["msg"] for line in lines_of(log_file)] == [LogEvent.SLOW_FSYNC]


def test_log_line_below_the_level_costs_almost_nothing(log_file):
    log = open_to(log_file)
    one_s = (
        min(timeit.repeat(lambda: log.debug(LogEvent.READY, a=1), number=10_000, repeat=5)) / 1e4
    )
    assert one_s < 5e-6
    assert log_file.read_bytes() == b""


def test_log_line_holds_values_of_all_types(log_file):
    open_to(log_file).info(
        LogEvent.READY,
        url=Url(Scheme.HTTPS, "::1", 2379),
        path=Path("/d"),
        key=b"/registry/\xff",
        error=OSError(28, "No space left on device"),
        names=frozenset({"b", "a"}),
        other=complex(1, 2),
    )
    [line] = lines_of(log_file)
    assert line["url"] == "https://[::1]:2379"
    assert line["path"] == "/d"
    assert line["key"] == "/registry/\\xff"
    assert line["error"] == "[Errno 28] No space left on device"
    assert line["names"] == ["a", "b"]
    assert line["other"] == "(1+2j)"


def test_log_field_never_hides_level_time_or_message(log_file):
    open_to(log_file).info(LogEvent.READY, level="x", ts="x", msg="x")
    [line] = lines_of(log_file)
    assert (line["level"], line["msg"]) == ("info", LogEvent.READY)
    assert line["ts"] != "x"


def test_log_line_with_invalid_unicode_is_one_line(log_file):
    open_to(log_file).info("lone \ud800 surrogate", line="a\nb")
    [line] = log_file.read_bytes().splitlines()
    assert b"\\ud800" in line


@pytest.mark.parametrize("form", LogFormat)
def test_control_characters_are_escaped_in_every_part_of_a_line(log_file, form):
    text = "x\x1b[2J\x9b\u202e\u2028\r\nforged"
    open_to(log_file, form=form).error(
        text, name=text, names=[text], path=Path(text), key=text.encode(), exc_info=OSError(text)
    )
    first, *traceback, _ = log_file.read_bytes().decode().split("\n")
    assert all(line.isprintable() for line in (first, *traceback))
    assert all(line.startswith("    ") for line in traceback)
    assert first.count("forged") == (6 if form is LogFormat.JSON else 5)
    if form is LogFormat.JSON:
        assert json.loads(first)["name"] == text


def test_bound_logger_adds_its_fields(log_file):
    open_to(log_file).bind(member="a").info(LogEvent.READY, n=1)
    [line] = lines_of(log_file)
    assert line["member"] == "a"


def test_log_line_of_an_exception_has_its_traceback(log_file):
    log = open_to(log_file)
    try:
        raise RuntimeError("broken invariant")
    except RuntimeError:
        log.error(LogEvent.HANDLER_FAILED, exc_info=True)
    [line] = lines_of(log_file)
    assert "broken invariant" in str(line["exception"])


def test_failure_of_the_store_is_logged_without_a_traceback(log_file):
    """Until the node has stopped, any task may still read a store that has failed."""
    log = open_to(log_file)
    try:
        raise StorageError("the disk is read-only")
    except StorageError:
        log.error(LogEvent.FAULT, where="a handshake", exc_info=True)
    [line] = lines_of(log_file)
    assert line["exception"] == "the disk is read-only"


def test_console_format_is_readable(log_file):
    log = open_to(log_file, form=LogFormat.CONSOLE)
    log.warn(LogEvent.SLOW_FSYNC, took="1.2s", key=b"\xff")
    [line] = log_file.read_text().splitlines()
    assert "warn" in line
    assert LogEvent.SLOW_FSYNC in line
    assert "took=1.2s" in line


@pytest.mark.parametrize("level", ["debug", "info", "warn", "error"])
def test_console_format_has_colours_on_a_terminal(level, monkeypatch, capfdbinary):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True, raising=False)
    log = open_logger(LogConfig(LogLevel.DEBUG, LogFormat.CONSOLE, ("stderr",)))
    getattr(log, level)(LogEvent.READY)
    assert b"\x1b[" in capfdbinary.readouterr().err


def test_log_line_goes_to_all_outputs(tmp_path):
    names = (str(tmp_path / "a"), str(tmp_path / "b"))
    open_logger(LogConfig(LogLevel.INFO, LogFormat.JSON, names)).info(LogEvent.READY)
    assert (tmp_path / "a").read_bytes() == (tmp_path / "b").read_bytes() != b""


def test_log_file_that_cannot_be_opened_is_one_sentence():
    with pytest.raises(
        ConfigError,
        match=pattern(
            wording("log_flags.cannot_open_file", path="/no/such/dir/a") + ": No such file"
        ),
    ):
        open_to(Path("/no/such/dir/a"))


def test_logger_on_a_full_disk_loses_lines_without_an_error():
    log = NodeLog(LogConfig(LogLevel.INFO, LogFormat.JSON, ("/dev/full",)))
    log.logger.info(LogEvent.READY)
    log.logger.info(LogEvent.READY)
    assert log.dropped() == 2


def rotation(**changes):
    fields = {"size_bytes_max": 1000, "age_days_max": 0, "backups_max": 0,
              "local_time": False, "compress": False}  # fmt: skip
    return LogRotation(**{**fields, **changes})


def test_log_rotation_loses_no_line(tmp_path):
    log = open_to(tmp_path / "node.log", rotation=rotation())
    for number in range(50):
        log.info(LogEvent.READY, number=number)
    files = sorted(tmp_path.glob("node*.log"))
    assert len(files) > 3
    assert all(file.stat().st_size <= 1000 for file in files)
    written = sorted(line["number"] for file in files for line in lines_of(file))
    assert written == list(range(50))


def test_log_rotation_deletes_files_by_count_and_compresses_the_rest(tmp_path):
    file = RotatingFile(tmp_path / "node.log", rotation(backups_max=2, compress=True))
    for _ in range(10):
        file.write([b"x" * 600])
        file.write([b"y" * 600])
        file.wait_for_cleanup()
    backups = sorted(path.name for path in tmp_path.iterdir() if path.name != "node.log")
    assert len(backups) == 2
    assert all(name.endswith(".log.gz") for name in backups)


def test_device_is_not_rotated(monkeypatch):
    monkeypatch.setattr("os.rename", lambda *_: pytest.fail("/dev/null was renamed"))
    file = RotatingFile(Path("/dev/null"), rotation(size_bytes_max=10))
    for _ in range(3):
        file.write([b"a line\n"])


def test_log_rotation_keeps_foreign_files(tmp_path):
    other = tmp_path / "node-notes.log"
    other.write_bytes(b"mine")
    file = RotatingFile(tmp_path / "node.log", rotation(backups_max=1))
    for _ in range(5):
        file.write([b"x" * 900])
        file.wait_for_cleanup()
    assert other.read_bytes() == b"mine"
    assert len(list(tmp_path.iterdir())) == 3


def test_log_rotation_deletes_files_by_age(tmp_path):
    import os

    file = RotatingFile(tmp_path / "node.log", rotation(age_days_max=1))
    file.write([b"x" * 900])
    file.write([b"x" * 900])
    file.wait_for_cleanup()
    [backup] = [path for path in tmp_path.iterdir() if path.name != "node.log"]
    os.utime(backup, (0, 0))
    file.write([b"x" * 900])
    file.wait_for_cleanup()
    assert not backup.exists()


def test_log_file_is_continued_after_a_restart(tmp_path):
    path = tmp_path / "node.log"
    path.write_bytes(b"x" * 990)
    RotatingFile(path, rotation()).write([b"y" * 20])
    assert path.read_bytes() == b"y" * 20


def test_log_durations_have_gos_format():
    written = {1.5: "1.5s", 0.002839394: "2.839394ms", 0.000098946: "98.946µs", 7.0: "7s"}
    assert {seconds: go_duration(seconds) for seconds in written} == written


def test_rotation_without_a_thread_to_clean_up_loses_no_line(tmp_path, monkeypatch):
    file = RotatingFile(tmp_path / "node.log", rotation(backups_max=1))

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as without_threads:
        without_threads.setattr(threading.Thread, "start", refuse)
        for _ in range(4):
            file.write([b"x" * file._rotation.size_bytes_max])
    assert len(list(tmp_path.iterdir())) == 4
    file.write([b"y" * file._rotation.size_bytes_max])
    file.wait_for_cleanup()
    assert len(list(tmp_path.iterdir())) == 2
