"""The commands of a plan as one script. It keeps no state: it asks the cluster what is done."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvshim.inspection.kubernetes.kubectl import Command, Once, line

_HEAD: Final = """\
#!/usr/bin/env bash
# Written by `kvshim undo`. Run it in the directory in which you ran that.
set -euo pipefail
trap 'echo "Stopped at line $LINENO of $0: fix the error above, then run it again." >&2' ERR
"""


def script_of(commands: Sequence[Command]) -> str:
    """The script's text, for bash: a plain sh would not notice a failure within a pipe."""
    return "\n".join([_HEAD, *map(_step, commands), 'echo "The undo is complete."\n'])


def _step(command: Command) -> str:
    if not isinstance(command, Once):
        return line(command)
    check = f"{{ {line(command.check)}; }} > /dev/null 2>&1"
    skip = line(["echo", f"Skipped, since its result exists (not compared): {line(command)}"])
    # If a part was done before, the command does the rest, and still fails.
    return f"if {check}; then\n  {skip}\nelse\n  {line(command)} ||\n    {check} || false\nfi"
