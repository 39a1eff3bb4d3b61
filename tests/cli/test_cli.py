"""The `kvshim` command: its output and exit codes."""

import json
import os
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

from kvshim.base.errors import StartupError
from kvshim.base.version import FORMAT_VERSION
from kvshim.cli import compiled
from kvshim.cli.banner import banner, commands_to_try
from kvshim.cli.compiled import is_compiled
from kvshim.cli.main import main
from kvshim.cli.start import print_banner
from kvshim.config.extra_flags import EXTRAS
from kvshim.config.flag_tables import ETCD_FLAGS, IGNORED
from kvshim.logs import LogEvent, NodeLog
from tests.config.helpers import config_of
from tests.config.kubeadm_flags import V1_37
from tests.support.logs import QUIET
from tests.support.messages import says, without_progress, wording
from tests.support.program import KVSHIM

ROOT = Path(__file__).parents[2]
RUN_MODULE = "kvshim.node.run"


@pytest.fixture
def node(monkeypatch):
    """Replaces the node: records how it was started, and may fail."""
    module = ModuleType(RUN_MODULE)
    module.started = []
    module.failure = None

    def run_node(config, log, on_ready):
        if module.failure is not None:
            raise module.failure
        module.started.append(config)
        on_ready()
        return 0

    module.run_node = run_node
    monkeypatch.setitem(sys.modules, RUN_MODULE, module)
    monkeypatch.setattr(compiled, "is_compiled", lambda: True)
    for name in list(os.environ):
        if name.startswith(("ETCD_", "KVSHIM_")):
            monkeypatch.delenv(name)
    return module


def test_kvshim_starts_a_node_with_etcds_flags(node, capsys):
    assert main(["--name=a", "--data-dir=/d"]) == 0
    [config] = node.started
    assert config.name == "a"


def test_kvshim_starts_a_node_with_kubeadms_manifest(node, capfd):
    assert main(V1_37) == 0
    assert len(node.started) == 1
    lines = [json.loads(line) for line in capfd.readouterr().err.splitlines()]
    assert lines[0]["msg"] == LogEvent.STARTING
    assert {line["msg"] for line in lines[1:]} == {LogEvent.FLAG_NO_EFFECT}
    assert {line["level"] for line in lines[1:]} == {"info"}


def test_uncompiled_node_says_so_once_and_not_as_a_warning(node, monkeypatch, capfd):
    monkeypatch.setattr(compiled, "is_compiled", is_compiled)
    assert main([]) == 0
    _, notice = [json.loads(line) for line in capfd.readouterr().err.splitlines()]
    assert (notice["level"], notice["msg"]) == ("info", LogEvent.NOT_COMPILED)
    assert {"reason", "advice"} <= set(notice)


def test_other_flags_without_effect_are_warnings(node, capfd):
    assert main(["--feature-gates=PriorityRequest=true"]) == 0
    _, notice = [json.loads(line) for line in capfd.readouterr().err.splitlines()]
    assert (notice["level"], notice["msg"]) == ("warn", LogEvent.FLAG_NO_EFFECT)


def test_first_log_line_names_the_given_settings(node, monkeypatch, capfd):
    monkeypatch.setenv("ETCD_STRICT_RECONFIG_CHECK", "false")
    urls = "http://127.0.0.1:2,http://127.0.0.1:1"
    flags = ["--snapshot-catchup-entries=1000", f"--listen-metrics-urls={urls}", "--name=a"]
    assert main([*flags, "--discovery-password=secret", "--version=false"]) == 0
    first = json.loads(capfd.readouterr().err.splitlines()[0])
    assert first["snapshot-catchup-entries"] == 1000
    assert first["strict-reconfig-check"] is False
    assert first["listen-metrics-urls"] == ["http://127.0.0.1:1", "http://127.0.0.1:2"]
    assert "secret" not in str(first)
    assert "heartbeat-interval" not in first


def test_kvshim_reads_the_environment(node, monkeypatch):
    monkeypatch.setenv("ETCD_NAME", "from-environment")
    assert main([]) == 0
    assert node.started[0].name == "from-environment"


def test_failed_start_is_one_sentence(node, capfd):
    node.failure = StartupError("port 2379 is in use by another process")
    assert main([]) == 1
    *logged, sentence = capfd.readouterr().err.splitlines()
    assert sentence == "kvshim: port 2379 is in use by another process"
    assert [json.loads(line)["msg"] for line in logged] == [
        LogEvent.STARTING,
        LogEvent.START_FAILED,
    ]


def unknown(name, hint):
    return "kvshim: " + wording("command.unknown_with_hint", name=name, hint=hint)


@pytest.mark.parametrize(
    ("argv", "code", "sentence"),
    [
        (
            ["--nmae=a"],
            2,
            "kvshim: "
            + wording(
                "flags.unknown", name="nmae", hint=wording("flags.similar_flag", guess="name")
            ),
        ),
        (
            ["--cert-file=/c"],
            1,
            "kvshim: " + wording("tls_flags.cert_or_key_alone", given="cert", missing="key"),
        ),
        (["strat"], 2, unknown("strat", wording("command.see_list", "--help"))),
        (["inspect"], 2, "kvshim: " + wording("command.unknown", name="inspect", guess="report")),
        (["doctor"], 2, "kvshim: " + wording("command.unknown", name="doctor", guess="status")),
        (["STATUS"], 2, "kvshim: " + wording("command.unknown", name="STATUS", guess="status")),
        (["restart"], 2, unknown("restart", wording("command.see_list", "--help"))),
        (["logs"], 2, unknown("logs", wording("command.instead_of_logs", "journalctl"))),
        (["start"], 2, unknown("start", wording("command.instead_of_start"))),
        (["uninstall"], 2, unknown("uninstall", wording("command.instead_of_uninstall"))),
        (
            ["--name=a", "status"],
            2,
            "kvshim: " + wording("flags.stray_argument", "--help", argument="status"),
        ),
        (
            ["\u2013\u2013name=a"],
            2,
            "kvshim: " + wording("flags.long_dash", argument="––name=a", name="name=a"),
        ),
        (["member", "list"], 2, "kvshim: " + wording("command.belongs_to_etcdctl", name="member")),
        (["stauts"], 2, "kvshim: " + wording("command.unknown", name="stauts", guess="status")),
        (["addnode"], 2, "kvshim: " + wording("command.unknown", name="addnode", guess="add-node")),
        (["gateway", "start"], 1, "kvshim: gateway: " + wording("command.no_gateway")),
        (["grpc-proxy"], 1, "kvshim: grpc-proxy: " + wording("command.no_grpc_proxy")),
        (
            ["--log-outputs=/no/such/dir/log"],
            1,
            "kvshim: "
            + wording("log_flags.cannot_open_file", path="/no/such/dir/log")
            + ": No such file or directory",
        ),
    ],
)
def test_command_line_mistake_is_one_sentence_on_stderr(node, capfd, argv, code, sentence):
    assert main(argv) == code
    out, err = capfd.readouterr()
    assert err == sentence + "\n"
    assert out == ""
    assert node.started == []


@pytest.mark.parametrize("argv", [["help"], ["--help"], ["-h"]])
def test_help_names_every_flag_once_and_fits_a_terminal(argv, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    assert main(argv) == 0
    out = capsys.readouterr().out
    assert max(map(len, out.splitlines())) <= 80
    shown = [line.split()[0] for line in out.splitlines() if line.startswith("  --")]
    expected = [flag.name for flag in (*ETCD_FLAGS, *EXTRAS) if flag not in IGNORED]
    assert sorted(shown) == sorted(f"--{name}" for name in expected)
    assert out.index("Member:") < out.index("Unsafe:") < out.index(wording("help.own_flags") + ":")


@pytest.mark.parametrize("argv", [["version"], ["--version"], ["--version", "--name=a"]])
def test_version_is_printed(argv, capsys):
    assert main(argv) == 0
    out = capsys.readouterr().out
    assert out.startswith("kvshim Version: ")
    assert [line for line in out.splitlines() if line.startswith("etcd Version: 3.7.")]


def test_help_without_a_terminal_is_a_line_for_each_flag(capsys, monkeypatch):
    monkeypatch.delenv("COLUMNS", raising=False)
    assert main(["help"]) == 0
    lines = capsys.readouterr().out.splitlines()
    (found,) = (line for line in lines if line.startswith("  --election-timeout "))
    assert found.endswith(wording("help.default", default=1000))
    assert [line for line in lines if line.endswith(" ")] == []


@pytest.mark.parametrize("command", ["help", "--help", "version"])
def test_output_to_a_closed_pipe_is_no_failure(command):
    command = f"{KVSHIM} {command} | true"
    done = subprocess.run(
        ["bash", "-o", "pipefail", "-c", command],
        cwd=ROOT, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert (done.returncode, without_progress(done.stderr)) == (0, "")


def test_paths_are_utf_8_in_any_locale(tmp_path):
    plain = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    command = [KVSHIM, "certs", "--data-dir=Zo\u00eb"]
    done = subprocess.run(
        command, cwd=ROOT, env={**os.environ, **plain}, capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 1
    assert says(done.stderr.decode(), wording("certs.no_data_dir", data_dir="Zo\u00eb"))


def test_process_exits_with_the_commands_code(tmp_path):
    done = subprocess.run(
        [KVSHIM, "--bogus"],
        cwd=ROOT, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode == 2
    assert "Traceback" not in done.stderr


def test_banner_shows_addresses_data_directory_and_commands_to_try(node, capfd):
    assert main(["--log-format=console", "--data-dir=/var/lib/kvshim"]) == 0
    told = capfd.readouterr().err
    for part in ("http://127.0.0.1:2379", "http://127.0.0.1:2379/metrics", "/var/lib/kvshim"):
        assert part in told
    assert told.count("etcdctl --endpoints=http://127.0.0.1:2379 ") == 3


def test_banner_is_not_printed_into_a_json_log(node, capfd):
    assert main(["--log-format=json"]) == 0
    for line in capfd.readouterr().err.splitlines():
        json.loads(line)


def test_banner_commands_use_the_simplest_address():
    everywhere = ["--listen-client-urls=http://0.0.0.0:1", "--advertise-client-urls=http://a:1"]
    assert "--endpoints=http://127.0.0.1:1 " in commands_to_try(config_of(everywhere))[0]
    mixed = [
        "--listen-client-urls=https://127.0.0.1:2,http://10.0.0.1:1",
        "--advertise-client-urls=http://10.0.0.1:1",
        "--cert-file=/c",
        "--key-file=/k",
    ]
    assert "--endpoints=http://10.0.0.1:1 put" in commands_to_try(config_of(mixed))[0]


def test_banner_commands_begin_with_making_the_client_certificate():
    address = "https://127.0.0.1:1"
    urls = [f"--listen-client-urls={address}", f"--advertise-client-urls={address}"]
    lines = banner(config_of([*urls, "--client-tls"]))
    made, put, *_ = lines[lines.index(wording("banner.commands_follow")) + 1 :]
    assert made.startswith("  kvshim certs client --into client --data-dir /")
    assert "--cert=client/client.crt --key=client/client.key put" in put


def test_banner_commands_name_the_client_certificate():
    first = commands_to_try(config_of(V1_37))[0]
    assert first == (
        "etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt"
        " --cert=CLIENT.crt --key=CLIENT.key put greeting hello"
    )


def test_banner_shows_where_metrics_are_served():
    more = ["--listen-metrics-urls=http://127.0.0.1:1"]
    both = "http://127.0.0.1:2379/metrics, http://127.0.0.1:1/metrics"
    assert "  " + wording("banner.metrics", metrics=both) in banner(config_of(more))
    assert "  " + wording("banner.metrics", metrics="nowhere") in banner(
        config_of(["--transport=grpcio"])
    )


@pytest.mark.parametrize(
    ("flags", "greets"),
    [
        ([], False),
        (["--log-format=console"], True),
        (["--log-outputs=/dev/null"], True),
    ],
)
def test_banner_is_not_printed_between_json_lines_on_a_terminal(flags, greets, monkeypatch, capfd):
    monkeypatch.setattr(os, "isatty", lambda _: True)
    log = NodeLog(QUIET)
    print_banner(config_of(flags), log)
    log.finish()
    assert (says(capfd.readouterr().err, wording("banner.ready"))) is greets


FAULTY = """
import sys
from kvshim.cli import main

def load(place):
    raise ValueError("no such thing")

main._load = load
sys.argv = ["kvshim", "status"]
sys.exit(main.main())
"""


def test_unexpected_error_in_a_command_is_one_sentence():
    done = subprocess.run(
        [sys.executable, "-c", FAULTY], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 1
    assert without_progress(done.stderr) == (
        "kvshim: "
        + wording(
            "command.unexpected_error",
            name="ValueError",
            error="no such thing",
            place=" at <string>:6",
        )
        + "\n"
    )


def test_version_shows_the_format_version(capsys):
    main(["version"])
    assert capsys.readouterr().out.splitlines()[-1] == f"Format Version: {FORMAT_VERSION}"
