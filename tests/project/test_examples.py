"""Every Python example of the manual runs, and so do the tests that it defines."""

import inspect
import re
import textwrap
from pathlib import Path

import pytest

pytestmark = pytest.mark.ci

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^ *```(?:py|python)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
EXAMPLES = {
    f"{page.relative_to(ROOT)}:{number}": textwrap.dedent(code)
    for page in sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
    for number, code in enumerate(BLOCK.findall(page.read_text()), start=1)
}
del EXAMPLES["docs/dev/raft.md:1"]  # tests/system/libraries runs it, with a caller's storage


@pytest.mark.long
@pytest.mark.parametrize("name", EXAMPLES)
def test_python_example_runs(name: str, request: pytest.FixtureRequest):
    if "etcd3gw" in EXAMPLES[name]:
        pytest.importorskip("etcd3gw", reason="needs etcd3gw, which `make programs` installs")
    defined = {}
    exec(compile(EXAMPLES[name], name, "exec"), defined)
    for key, test in defined.items():
        if key.startswith("test_"):
            test(*map(request.getfixturevalue, inspect.signature(test).parameters))
