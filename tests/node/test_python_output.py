"""Whatever Python or a library would print on stderr is a line of the node's log."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from kvshim.logs import LogEvent, open_logger
from kvshim.node.python_output import python_output_logged
from tests.support.logs import QUIET
from tests.support.messages import wording
from tests.support.ports import free_ports

pytestmark = pytest.mark.long

NOISY = """
import logging, sys, threading, warnings
from kvshim.cli.main import main
from kvshim.node import run

class Finalized:
    def __del__(self):
        raise ValueError("of a finalizer")

def fail():
    raise ValueError("of a thread")

def make_noise():
    logging.getLogger("asyncio").warning("of %s", "asyncio")
    logging.getLogger("hpack").setLevel(logging.DEBUG)
    logging.getLogger("hpack").debug("a secret")
    warnings.warn("of warnings")
    print("of a", "library", file=sys.stderr)
    Finalized()
    threading.Thread(target=fail).start()

run.tune_memory = make_noise
sys.exit(main())
"""


def test_all_of_pythons_output_is_logged(tmp_path: Path) -> None:
    url, log = f"http://127.0.0.1:{free_ports(1)[0]}", tmp_path / "log"
    command = [sys.executable, "-c", NOISY, f"--data-dir={tmp_path}/data", f"--log-outputs={log}"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]

    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert (
        ended.stderr
        == "kvshim: " + wording("command.node_failed", error="ValueError('of a thread')") + "\n"
    )
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    texts = {n["source"]: n["text"] for n in lines if n["msg"] == LogEvent.LIBRARY_MESSAGE}
    assert texts.pop("py.warnings").endswith("UserWarning: of warnings")
    assert texts == {"asyncio": "of asyncio", "stderr": "of a library"}
    faults = [n["exception"].splitlines()[-1] for n in lines if n["msg"] == LogEvent.FAULT]
    assert faults == ["ValueError: of a finalizer", "ValueError: of a thread"]


class Exits:
    def __del__(self) -> None:
        raise SystemExit(0)


def test_exit_in_a_finalizer_is_left_to_the_hook_that_ends_the_program(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ended: list[Any] = []
    monkeypatch.setattr(sys, "unraisablehook", lambda dropped: ended.append(dropped.exc_type))
    with python_output_logged(open_logger(QUIET)):
        Exits()
    assert ended == [SystemExit]
