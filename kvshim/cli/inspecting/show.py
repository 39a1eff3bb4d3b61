"""`kvshim show`: one object, as it is or as it was."""

import sys

import click

from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.cli.admin_options import click_command
from kvshim.cli.inspecting.reach_text import say_reach
from kvshim.cli.inspecting.source_options import (
    Where,
    moment_options,
    name_options,
    show_secrets_option,
    source_options,
)
from kvshim.cli.output import say
from kvshim.cli.waiting import showing
from kvshim.inspection.kubernetes.render import as_text, to_json, without_managed_fields
from kvshim.inspection.kubernetes.values import Format, Secrets, Value
from kvshim.inspection.lookup import look_up
from kvshim.inspection.periods import When


@click_command("show")
@name_options(required=True)
@moment_options
@source_options
@show_secrets_option
@click.option(
    "-o",
    "--output",
    type=click.Choice(["yaml", "json"]),
    help="Output format. Default: yaml, without managedFields.",
)
@click.option(
    "--raw", is_flag=True, help="Write the stored bytes, also of a Secret, to a file or a pipe."
)
def run(
    *,
    name: str,
    namespace: str,
    when: When,
    where: Where,
    secrets: Secrets,
    output: str | None,
    raw: bool,
) -> int:
    """Print an object as it is stored, now or at an earlier moment.

    NAME is an object as kubectl names it, such as deploy/web or deployments/shop/web, or a key
    that begins with a slash. Values that are not Kubernetes objects are printed as YAML, text or a
    hex dump. The exit code is 1 if the value could not be read in full.
    """
    if not name:
        raise CommandUsageError("NAME is empty: name an object, as in deploy/web")
    if raw and output:
        raise CommandUsageError("pass only one of --raw and --output")
    if raw and sys.stdout.isatty():
        raise CommandUsageError(
            "--raw does not write to a terminal: redirect the output to a file or a pipe"
        )
    with where.open(secrets) as inspector:
        found = look_up(inspector, inspector.select(name, namespace), when)
    warning = "" if raw else found.value.warning
    if raw:
        with showing():
            sys.stdout.buffer.write(found.stored.value)
    elif found.value.format is not Format.ENCRYPTED:
        value = found.value if output else without_managed_fields(found.value)
        text = _json(value) if output == "json" else as_text(value)
        say(*text.removesuffix("\n").split("\n"), styles={})
    subject = f"As of {found.moment}, last changed at revision {found.stored.mod_revision}"
    say_reach(where, inspector, found.reach, subject)
    if warning:
        raise KvshimError(f"{found.name}: {warning}")
    return 0


def _json(value: Value) -> str:
    """Objects and JSON stand for themselves; text is a string, and bytes are marked as base64."""
    return to_json({"base64": value.content} if value.format is Format.BYTES else value.content)
