"""The logging flags follow etcd's rules."""

import pytest

from kvshim.config.model import LogFormat, LogLevel, LogRotation
from kvshim.config.settings import NoticeKind
from tests.config.helpers import config_of, notices_of, refusal
from tests.support.messages import says, wording


@pytest.mark.parametrize(
    ("text", "level"),
    [("debug", LogLevel.DEBUG), ("info", LogLevel.INFO), ("WARN", LogLevel.WARN),
     ("warning", LogLevel.WARN), ("error", LogLevel.ERROR), ("panic", LogLevel.FATAL),
     ("fatal", LogLevel.FATAL), ("", LogLevel.INFO)],
)  # fmt: skip
def test_log_level_has_zaps_names(text, level):
    assert config_of([f"--log-level={text}"]).log.level is level


def test_log_format_is_json_or_console():
    assert config_of(["--log-format=console"]).log.format is LogFormat.CONSOLE
    assert config_of(["--log-format="]).log.format is LogFormat.JSON


@pytest.mark.parametrize(
    ("text", "outputs"),
    [("default", ("stderr",)), ("stdout", ("stdout",)), ("/b,stderr,/a", ("/a", "/b", "stderr")),
     ("stderr,/dev/null", ("/dev/null",)), ("systemd/journal", ("stderr",))],
)  # fmt: skip
def test_log_outputs_are_streams_and_files(text, outputs):
    assert config_of([f"--log-outputs={text}"]).log.outputs == outputs


def test_log_output_to_the_journal_is_stderr():
    [notice] = notices_of(["--log-outputs=systemd/journal"])
    assert notice.kind is NoticeKind.ADVICE
    assert says(notice.reason, wording("log_flags.journal_is_stderr"))


def test_log_rotation_needs_one_file():
    argv = ["--enable-log-rotation", "--log-outputs=stderr,/a.log"]
    assert config_of(argv).log.rotation == LogRotation(100 * 1024 * 1024, 0, 0, False, False)
    json = '{"maxsize": 1, "maxage": 2, "maxbackups": 3, "localtime": true, "compress": true}'
    rotation = config_of([*argv, f"--log-rotation-config-json={json}"]).log.rotation
    assert rotation == LogRotation(1024 * 1024, 2, 3, True, True)


def test_log_rotation_takes_keys_in_any_case():
    json = '{"MaxSize": 1, "MaxAge": 2, "MaxBackups": 3, "LocalTime": true, "Compress": true}'
    argv = ["--enable-log-rotation", "--log-outputs=/a", f"--log-rotation-config-json={json}"]
    assert config_of(argv).log.rotation == LogRotation(1024 * 1024, 2, 3, True, True)


@pytest.mark.parametrize(
    ("argv", "part"),
    [
        (["--logger=capnslog"], wording("log_flags.unknown_logger")),
        (["--log-level=loud"], wording("log_flags.unknown_level", "--log-level", text="loud")),
        (["--log-format=xml"], wording("log_flags.unknown_format", "--log-format", text="xml")),
        (["--log-outputs=default,/a"], wording("log_flags.default_not_alone")),
        (["--log-outputs=/a,"], wording("log_flags.empty_path")),
        (["--enable-log-rotation"], wording("log_flags.rotation_needs_one_file")),
        (
            ["--enable-log-rotation", "--log-outputs=/a,/b"],
            wording("log_flags.rotation_needs_one_file"),
        ),
        (
            ["--enable-log-rotation", "--log-outputs=/a", "--log-rotation-config-json={"],
            wording("log_flags.rotation_not_json"),
        ),
        (
            ["--enable-log-rotation", "--log-outputs=/a", "--log-rotation-config-json=[]"],
            wording("log_flags.rotation_not_object"),
        ),
        (
            [
                "--enable-log-rotation",
                "--log-outputs=/a",
                '--log-rotation-config-json={"maxsize": "big"}',
            ],
            wording("log_flags.rotation_not_number", name="maxsize"),
        ),
        (
            [
                "--enable-log-rotation",
                "--log-outputs=/a",
                '--log-rotation-config-json={"compress": 1}',
            ],
            wording("log_flags.rotation_not_boolean", name="compress"),
        ),
    ],
)
def test_wrong_logging_flag_is_refused(argv, part):
    assert says(str(refusal(argv)), part)
