"""The command line is parsed as by Go's `flag` package."""

import pytest

from kvshim.config.loading import HelpWanted, VersionWanted, load
from tests.config.helpers import config_of, refusal
from tests.support.messages import wording


@pytest.mark.parametrize(
    "argv", [["-name", "a"], ["--name", "a"], ["-name=a"], ["--name=a"], ["--name=b", "--name=a"]]
)
def test_flag_value_may_follow_or_be_joined_and_the_last_wins(argv):
    assert config_of(argv).name == "a"


def test_flag_value_may_look_like_a_flag():
    assert config_of(["--name", "--data-dir"]).name == "--data-dir"
    assert config_of(["--name=a=b"]).name == "a=b"


@pytest.mark.parametrize(
    ("argv", "expected"),
    [
        (["--socket-reuse-port"], True),
        (["--socket-reuse-port=true"], True),
        (["-socket-reuse-port=0"], False),
        (["--socket-reuse-port=F"], False),
        ([], False),
    ],
)
def test_bool_flag_may_stand_alone(argv, expected):
    assert config_of(argv).socket_reuse_port is expected


def test_bool_flag_takes_no_value_from_the_next_argument():
    error = refusal(["--socket-reuse-port", "false"])
    assert error.exit_code == 2
    assert str(error) == (
        wording("flags.value_after_switch", argument="false", switch="socket-reuse-port")
    )


@pytest.mark.parametrize(
    ("argv", "sentence"),
    [
        (
            ["--nmae=a"],
            wording(
                "flags.unknown",
                name="nmae",
                hint=wording("flags.similar_flag", guess="name"),
            ),
        ),
        (
            ["--listen-client-url=x"],
            wording(
                "flags.unknown",
                name="listen-client-url",
                hint=wording("flags.similar_flag", guess="listen-client-urls"),
            ),
        ),
        (
            ["--zzz"],
            wording(
                "flags.unknown", name="zzz", hint=wording("flags.see_help", "kvshim help flags")
            ),
        ),
        (["--name"], "flag needs an argument: --name"),
        (["stray"], wording("flags.stray_argument", "--help", argument="stray")),
        (["--name=a", "stray"], wording("flags.stray_argument", "--help", argument="stray")),
        (["--", "stray"], wording("flags.stray_argument", "--help", argument="stray")),
        (["-"], wording("flags.stray_argument", "--help", argument="-")),
        (["---name=a"], "bad flag syntax: ---name=a"),
        (["-=a"], "bad flag syntax: -=a"),
        (
            ["--heartbeat-interval=fast"],
            wording(
                "flags.invalid_value",
                text="fast",
                flag="heartbeat-interval",
                reason=wording("value.expected", expected=wording("value.whole_number")),
            ),
        ),
        (
            ["--max-txn-ops=-1"],
            wording(
                "flags.invalid_value",
                text=-1,
                flag="max-txn-ops",
                reason=wording("value.out_of_range", low=0, high=2**64 - 1),
            ),
        ),
        (
            ["--warning-apply-duration=5"],
            wording(
                "flags.invalid_value",
                text=5,
                flag="warning-apply-duration",
                reason=wording("value.not_a_duration"),
            ),
        ),
        (
            ["--client-cert-auth=yes"],
            wording(
                "flags.invalid_value",
                text="yes",
                flag="client-cert-auth",
                reason=wording("value.not_a_boolean"),
            ),
        ),
        (
            ["--listen-client-urls=127.0.0.1:1"],
            wording(
                "flags.invalid_value",
                text="127.0.0.1:1",
                flag="listen-client-urls",
                reason="URL scheme must be http, https, unix, or unixs: 127.0.0.1:1",
            ),
        ),
        (
            ["--initial-cluster-state=old"],
            wording(
                "flags.invalid_value",
                text="old",
                flag="initial-cluster-state",
                reason=wording("value.not_a_choice") + "new or existing or auto or auto-join",
            ),
        ),
        (
            ["--feature-gates=Nope=true"],
            wording(
                "flags.invalid_value",
                text="Nope=true",
                flag="feature-gates",
                reason="unrecognized feature gate: Nope",
            ),
        ),
        (
            ["--transport=carrier-pigeon"],
            wording(
                "flags.invalid_value",
                text="carrier-pigeon",
                flag="transport",
                reason=wording("value.not_a_choice") + "http2 or grpcio",
            ),
        ),
    ],
)
def test_wrong_command_line_is_one_sentence_and_exit_code_2(argv, sentence):
    error = refusal(argv)
    assert str(error) == sentence
    assert error.exit_code == 2


def test_feature_gates_given_twice_add_up():
    argv = ["--feature-gates=PriorityRequest=true", "--feature-gates=InitialCorruptCheck=true"]
    assert {"PriorityRequest", "InitialCorruptCheck"} <= config_of(argv).feature_gates


@pytest.mark.parametrize("argv", [["-h"], ["--help"], ["--name=a", "-help"]])
def test_help_flag_asks_for_help(argv):
    assert load(argv, {}) == HelpWanted()


def test_help_flag_after_an_error_is_not_reached():
    refusal(["--nope", "--help"])


def test_version_flag_wins_over_other_flags():
    assert load(["--name=a", "--version"], {}) == VersionWanted()
