"""Draws docs/status.svg, the README's picture: `python -m scripts.status_picture`.

The text and its colours are what `kvshim status` prints on a terminal, for a real cluster of three
members with a verified backup.
"""

import contextlib
import html
import os
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from rich.console import Console
from rich.segment import Segment
from rich.terminal_theme import MONOKAI
from rich.text import Text

from kvshim.testing import cluster
from scripts.run_cluster import SIZE, status_command
from tests.support.waiting import wait_until

PICTURE = Path(__file__).parents[1] / "docs" / "status.svg"
COLUMNS = 88
CELL_WIDTH, CELL_HEIGHT, MARGIN = 8, 18, 16


def on_a_terminal(command: list[str]) -> str:
    """The output of a command, which must fit into the terminal's buffer."""
    reader, terminal = os.openpty()
    environment = {"PATH": os.environ["PATH"], "TERM": "xterm"}
    subprocess.run(command, stdout=terminal, env=environment, check=True)
    os.close(terminal)
    output = b""
    with contextlib.suppress(OSError):  # Linux reports the end as EIO
        while chunk := os.read(reader, 4096):
            output += chunk
    os.close(reader)
    return output.decode().replace("\r\n", "\n")


def span(segment: Segment) -> str:
    text, style = html.escape(segment.text), segment.style
    if not style:
        return text
    fill = f' fill="{style.color.get_truecolor(MONOKAI).hex}"' if style.color else ""
    weight = ' font-weight="bold"' if style.bold else ""
    return f"<tspan{fill}{weight}>{text}</tspan>"


def svg(output: str) -> str:
    """A terminal window with this output. It needs no font or style from elsewhere."""
    lines = Console(width=COLUMNS).render_lines(Text.from_ansi(output.rstrip()), pad=False)
    width, height = COLUMNS * CELL_WIDTH + 2 * MARGIN, len(lines) * CELL_HEIGHT + 2 * MARGIN
    rows = [
        f'<text x="{MARGIN}" y="{MARGIN - 5 + number * CELL_HEIGHT}" xml:space="preserve">'
        f"{''.join(map(span, line))}</text>\n"
        for number, line in enumerate(lines, 1)
    ]
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}"'
        f' viewBox="0 0 {width} {height}" fill="#e6edf3" font-size="13"'
        ' font-family="Menlo, Consolas, DejaVu Sans Mono, monospace">\n'
        f'<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>\n{"".join(rows)}</svg>\n'
    )


def main() -> None:
    with (
        TemporaryDirectory(prefix="backups-") as backups,
        cluster(SIZE, f"--backup-to={backups}") as (member, *_),
    ):
        wait_until(lambda: "last verified" in on_a_terminal(status_command(member)), 60, every=1)
        output = on_a_terminal(status_command(member))
    PICTURE.write_text(svg(f"$ kvshim status\n{output}"))


if __name__ == "__main__":
    main()
