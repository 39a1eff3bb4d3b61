"""The advice for a missing optional library fits the way in which kvshim was installed."""

import shlex
import sys
import tomllib
from pathlib import Path

from kvshim.base import lazy
from scripts import tree

ROOT = Path(__file__).parents[2]


def test_advice_names_the_libraries_of_the_extra_and_this_python():
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for extra in lazy.EXTRAS:
        _, *command = shlex.split(lazy.install_advice(extra))
        libraries = extras["optional-dependencies"][extra]
        assert command == [sys.executable, "-m", "pip", "install", *libraries]


def test_advice_uses_uv_where_uv_installed_kvshim(tmp_path, monkeypatch):
    (tmp_path / "kvshim-1.2.3.dist-info").mkdir()
    (tmp_path / "kvshim-1.2.3.dist-info/INSTALLER").write_text("uv")
    monkeypatch.setattr(lazy, "__file__", str(tmp_path / "kvshim/base/lazy.py"))
    assert shlex.split(lazy.install_advice("backup"))[1:4] == ["uv", "pip", "install"]


def test_advice_for_a_package_does_not_use_pip(tmp_path, monkeypatch):
    (tmp_path / tree.LICENCES / "kvshim").mkdir(parents=True)
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    assert "pip" not in lazy.install_advice("postgres")
