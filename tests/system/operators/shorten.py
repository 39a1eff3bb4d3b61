"""Shortens a failing sequence of steps by leaving out steps that the failure does not need.

Each try is a new cluster of real processes, so groups of steps are left out before single ones.
"""

from __future__ import annotations

from pathlib import Path

from tests.system.operators.step_sequence import Replay, Story, play

TRIES_MAX = 30


def shorten(story: Story, directory: Path) -> Story:
    """The shortest story found that fails in the same way. The last step stays."""
    size, tries = len(story.steps) // 2, 0
    while size:
        start = 0
        while start + size < len(story.steps) and tries < TRIES_MAX:
            tries += 1
            steps = story.steps[:start] + story.steps[start + size :]
            shorter = play(story.founding, directory / f"shorter-{tries}", Replay(steps))
            if shorter.failure is not None and shorter.kind == story.kind:
                story = shorter
            else:
                start += size
        size //= 2
    return story
