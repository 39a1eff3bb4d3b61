"""The commands of a plan as one script. It keeps no state: it asks the cluster what is done."""

from collections.abc import Mapping, Sequence
from typing import Final

from kvshim.base.text import shell
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.kubectl import Command, Once, kubectl, line

_HEAD: Final = """\
#!/usr/bin/env bash
# Written by `kvshim undo`. Run it in the directory in which you ran that.
set -euo pipefail
trap 'echo "Stopped at line $LINENO of $0: fix the error above, then run it again." >&2' ERR
"""

_OTHER_CLUSTER: Final = (
    "Nothing was changed: kubectl does not show the cluster that this undo was written for. Choose"
    " that one with `kubectl config use-context`, or pass --any-cluster to change the current one,"
    " as after a rebuild."
)


def script_of(commands: Sequence[Command], landmarks: Mapping[Name, str]) -> str:
    """The script's text, for bash: a plain sh would not notice a failure within a pipe."""
    guard = [_guard(landmarks)] if landmarks else []
    return "\n".join([_HEAD, *guard, *map(_step, commands), 'echo "The undo is complete."\n'])


def _guard(landmarks: Mapping[Name, str]) -> str:
    """Exit unless kubectl finds one of the UIDs. Its errors are shown only then."""
    output = "jsonpath={.metadata.uid}"
    tests = " ||\n".join(
        f'    [ "$({line(kubectl("get", name, "-o", output))})" = {shell(uid)} ]'
        for name, uid in landmarks.items()
    )
    return f"""\
is_same_cluster() {{
{tests}
}}
if [ "${{1-}}" != --any-cluster ] && ! errors=$(is_same_cluster 2>&1); then
  printf '%s\\n' ${{errors:+"$errors"}} {shell(_OTHER_CLUSTER)} >&2
  exit 1
fi
"""


def _step(command: Command) -> str:
    if not isinstance(command, Once):
        return line(command)
    check = f"{{ {line(command.check)}; }} > /dev/null 2>&1"
    skip = line(["echo", f"Skipped, since its result exists (not compared): {line(command)}"])
    # If a part was done before, the command does the rest, and still fails.
    return f"if {check}; then\n  {skip}\nelse\n  {line(command)} ||\n    {check} || false\nfi"
