"""The first scrape loads prometheus-client. If that fails, the next one tries again."""

import shutil
import subprocess
import sys
from pathlib import Path

import prometheus_client
import pytest

from kvshim.metrics.exposition import render
from kvshim.metrics.registry import Metrics
from tests.metrics.metrics_page import full_metrics

pytestmark = [pytest.mark.long, pytest.mark.ci]

NEW_PROCESS = r"""
import errno, resource, sys
from contextlib import contextmanager
from pathlib import Path
from kvshim.metrics.registry import Metrics

metrics = Metrics()
assert "prometheus_client" not in sys.modules

def is_complete():
    page = metrics.render()
    assert b"\netcd_server_health_success 0\n" in page
    assert page.count(b"\nprocess_max_fds ") == page.count(b"\nprocess_open_fds ") == 1
    assert (b"\npython_info" in page) != (b"prometheus-client" in page)
    return b"\nprocess_resident_memory_bytes " in page

@contextmanager
def no_descriptors():
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, before)
"""

FIRST_SCRAPES = {
    "no descriptors": """
with no_descriptors():
    assert not is_complete()
""",
    "no descriptor for the boot time": """
import prometheus_client
with no_descriptors():
    assert not is_complete()
""",
    "each file fails once": """
seen = set()

def fail_once(event, arguments):
    if event == "import" and arguments[0] not in seen:
        seen.add(arguments[0])
        raise OSError(errno.EMFILE, "")

sys.addaudithook(fail_once)
assert next(attempt for attempt in range(1000) if is_complete()) > 10
""",
    "half-written file": """
whole = (file := Path("prometheus_client/process_collector.py")).read_text()
file.write_text("def")
assert not is_complete()
file.write_text(whole)
""",
    "unreadable folder": """
def refuse(event, arguments):
    if is_unreadable and event == "os.listdir" and "prometheus_client" in arguments[0]:
        raise PermissionError

is_unreadable, sys.dont_write_bytecode = True, True
sys.addaudithook(refuse)
assert not is_complete()
is_unreadable = False
""",
    "kvshim's files are of another version": """
before = set(sys.modules)
assert is_complete()
assert not [name for name in sys.modules.keys() - before if name.startswith(("kvshim", "raft"))]
""",
}


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.parametrize("trouble", FIRST_SCRAPES)
def test_trouble_at_the_first_scrape_does_not_last(trouble: str, tmp_path: Path):
    shutil.copytree(Path(prometheus_client.__file__).parent, tmp_path / "prometheus_client")
    program = f"{NEW_PROCESS}{FIRST_SCRAPES[trouble]}assert is_complete()"
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=60)


def test_instruments_pass_through_the_library_unchanged(monkeypatch):
    metrics = full_metrics()
    families = list(metrics.registry.collect())
    monkeypatch.setattr(metrics.registry, "collect", lambda: families)
    ours = [each for each in metrics.library.collect() if each.name in metrics.registry.collectors]
    assert render(ours) == render(families)


def test_start_time_stays_when_the_clock_is_set(monkeypatch):
    def start_time():
        return [line for line in metrics.render().splitlines() if b"process_start_time" in line]

    metrics = Metrics()
    before = start_time()
    monkeypatch.setattr(prometheus_client.ProcessCollector, "_boot_time", lambda _: 1.0)
    assert start_time() == before
