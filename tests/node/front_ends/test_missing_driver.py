"""A front end on an installation without the PostgreSQL driver."""

import subprocess
import sys

from tests.support.messages import says, wording

WITHOUT_DRIVER = """
import sys
sys.modules["psycopg"] = None
from kvshim.cli.main import main
sys.exit(main())
"""


def test_front_end_without_the_driver_says_how_to_install_it(tmp_path):
    flags = [f"--data-dir={tmp_path}", "--datastore-endpoint=postgresql://127.0.0.1:1/none"]
    done = subprocess.run(
        [sys.executable, "-c", WITHOUT_DRIVER, *flags],
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 1
    assert says(done.stderr, wording("front_ends.no_library"))
    assert "Traceback" not in done.stderr
