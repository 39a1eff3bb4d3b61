"""A small repository whose parts only note that they ran, for the scripts of the gate."""

import os
import subprocess
import sys
from pathlib import Path

from tests.project.makefile import ROOT

COMMIT_A_CHANGE = "echo >> source; git add .; git commit -qm more"
PROJECT = {
    ".gitignore": "build\n",
    ".ci/results.json": "{}\n",
    ".ci/parts.toml": """
ci = {tier = "commit", run = []}
one = {tier = "code", run = []}
two = {tier = "code", run = []}
red = {run = []}
green = {run = []}
blue = {run = []}
""",
    "pyproject.toml": '[project]\nversion = "1.2.0"\n',
    "CHANGELOG.md": "# Changelog\n\n## 1.2.0\n\nReleased on 2027-01-05.\n\n- [New](docs/a.md#b)\n"
    "\n## 1.1.0\n\n- Old\n",
    "Makefile": f"""
SEED = 1
RUN = PYTHONPATH='{ROOT}' '{sys.executable}' -BS -m scripts.gate --seed $(SEED)
gate: ; STRICT_SKIPS=1 $(RUN) gate
test-oldest: ; STRICT_SKIPS=1 $(RUN) oldest
test-all: ; $(RUN) $(PART)
part/%: ; echo $* >> build/ran && [ "$$FAILING" != $* ] && eval "$$ALSO"
release: ; rm -rf build/release && mkdir -p build/release && echo $$$$ > build/release/kvshim.deb
""",
}
"""The part `$FAILING` fails, and each part runs the command `$ALSO`."""


def shell(script):
    return subprocess.check_output(["sh", "-ec", script], text=True).strip()


def enter_clone(tmp_path, monkeypatch):
    """Create the clone, with a remote beside it, and make it the working directory."""
    for name in list(os.environ):
        if name.startswith(("GIT_", "MAKE", "STRICT_SKIPS")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    (tmp_path / "clone/.ci").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "clone")
    for name, text in PROJECT.items():
        Path(name).write_text(text)
    shell("""
        git init -q --bare ../remote; git init -q -b main; git remote add origin ../remote
        git config user.name test; git config user.email test@example.com
        git add .; git commit -qm first; git push -q origin main
    """)
