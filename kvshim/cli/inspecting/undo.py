"""`kvshim undo`: manifests that bring back what was deleted or changed."""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click

from kvshim.base.errors import CommandUsageError
from kvshim.cli.admin_options import FilePath, click_command
from kvshim.cli.inspecting.reach_text import say_reach
from kvshim.cli.inspecting.scope_options import Selected, scope_options
from kvshim.cli.inspecting.source_options import (
    Where,
    moment_options,
    refuse_reversed,
    since_options,
    source_options,
    until_options,
)
from kvshim.cli.inspecting.undo_output import check_file, instructions, write_files
from kvshim.cli.output import LABELS, Style, say
from kvshim.inspection.inspector import BadName
from kvshim.inspection.kubernetes.plan import LeftOut
from kvshim.inspection.kubernetes.steps import Steps, steps_of
from kvshim.inspection.kubernetes.values import Secrets
from kvshim.inspection.periods import When
from kvshim.inspection.undo import CannotUndo, Existing, Undo, plan_undo
from kvshim.inspection.undo_advice import complete_advice
from kvshim.inspection.undo_window import plan_window

_STYLES: Final = {**LABELS, r"^  -.*": Style.RED, r"^  \+.*": Style.GREEN}


@click_command("undo")
@scope_options
@moment_options
@since_options
@until_options
@source_options
@click.option(
    "-o",
    "--output",
    type=FilePath(),
    help="Write the manifests to this file, which only you can read. Default: stdout.",
)
@click.option("--force", is_flag=True, help="Overwrite the file of --output.")
@click.option(
    "--include-existing",
    is_flag=True,
    help="Also print objects that the source still has, such as a snapshot from before.",
)
def run(
    *,
    selected: Selected,
    when: When,
    since: When,
    until: When,
    where: Where,
    output: Path | None,
    force: bool,
    include_existing: bool,
) -> int:
    """Print manifests that bring back a deleted namespace or object, or revert a change.

    It changes nothing, and prints the kubectl commands to run. NAME is as in kubectl, such as
    namespaces/shop or deploy/web; what an object owned comes back with it. Without --at or
    --revision, it returns to the moment before the deletion began, or before the last change. The
    manifests contain the values of Secrets. The exit code is 1 if an object is missing from them or
    incomplete.

    With --since, it reverts what `kvshim diff` lists, and only names the objects that were created.
    """
    if since.given and (when.given or include_existing):
        raise CommandUsageError("with --since, omit --at, --revision and --include-existing")
    if until.given and not since.given:
        raise CommandUsageError("pass the earlier moment in --since or --since-revision")
    if not (selected.given or since.given):
        raise CommandUsageError("name what to bring back, as in namespaces/shop or deploy/web")
    if output is not None and str(output) in ("yaml", "json"):
        raise CommandUsageError("--output takes a file, not a format: pass -o undo.yaml")
    file = None if str(output) == "-" else output
    if file is not None:
        check_file(file, force=force)
    prints_on_terminal = output is None and sys.stdout.isatty()  # a bar replaces sys.stdout
    with where.open(Secrets.SHOW) as inspector:
        inspector.require_one_prefix()
        existing = Existing.INCLUDE if include_existing else Existing.LEAVE_OUT
        try:
            scope = selected.scope(inspector)
            if since.given:
                refuse_reversed(since, until, inspector.locate(until)[2])
                undo = plan_window(inspector, scope, since, until)
            else:
                undo = plan_undo(inspector, scope, when, existing)
        except (BadName, CannotUndo) as error:
            raise type(error)(complete_advice(str(error), where.arguments(), file)) from None
        plan = undo.plan
        if plan.has_secrets and prints_on_terminal:
            raise CommandUsageError(
                "the manifests contain Secrets: pass -o FILE, or -o - to print them on this"
                " terminal"
            )
        with inspector.progress("Writing manifests"):
            steps = steps_of(plan, str(file) if file else None)
            if plan.manifests and file is not None:
                write_files(plan, steps, file, force=force)
    if plan.manifests and file is None:
        say(*steps.yaml().removesuffix("\n").split("\n"), styles={})
    before = f", just before {undo.before}" if undo.before else ""
    say_reach(where, inspector, undo.reach, f"{undo.scope} as of {undo.moment}{before}")
    say(*_report(undo, steps, where, file), file=sys.stderr, styles=_STYLES)
    return 1 if plan.problems or not plan.has_commands else 0


def _report(undo: Undo, steps: Steps, where: Where, file: Path | None) -> Iterator[str]:
    plan = undo.plan
    yield from plan.listing()  # first, since it is long, and the warnings must stay in sight
    yield from (f"  {line}" for line in plan.diff)
    for remark in (
        *(f"Note: {note}" for note in plan.notes),
        *(f"Warning: {warning}" for warning in plan.warnings),
        *(f"Problem: {problem}." for problem in plan.problems),
    ):
        yield complete_advice(remark, where.arguments(), file)
    if plan.has_commands:
        yield from instructions(plan, steps, file)
    elif not plan.problems:
        differing = {name for name, why in plan.left_out.items() if why is not LeftOut.EXISTS}
        verdict = "see why each object is left out." if differing else "it is the same now."
        advice = " To get one anyway, name it." if differing - undo.scope.named else ""
        yield f"Nothing to bring back: {verdict}{advice}"
