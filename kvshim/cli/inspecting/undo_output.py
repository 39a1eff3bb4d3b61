"""Writes the files of `kvshim undo`, and words the commands that apply them."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.base.files import create_private, sync, write_draft
from kvshim.base.text import shell
from kvshim.cli.sudo import give_to_user
from kvshim.inspection.kubernetes.kubectl import line
from kvshim.inspection.kubernetes.plan import Plan
from kvshim.inspection.kubernetes.script import script_of
from kvshim.inspection.kubernetes.steps import FILE_PATTERN, SCRIPT_NAME, Steps


def check_file(file: Path, *, force: bool) -> None:
    """Also before the work, which may take a minute."""
    if re.search('[,"]', str(file)):
        raise KvshimError(f"kubectl -f cannot read {file}: pass a name without commas or quotes")
    if not os.path.lexists(file):
        if not os.path.isdir(file.parent):
            raise KvshimError(f"{file.parent} is not a directory: check --output")
    elif os.path.islink(file) or not os.path.isfile(file):
        raise KvshimError(f"{file} is not a regular file: pass another name in --output")
    elif not force:
        raise KvshimError(f"{file} already exists: pass another name, or --force to overwrite it")


def write_files(plan: Plan, steps: Steps, file: Path, *, force: bool) -> None:
    check_file(file, force=force)
    script = script_of(steps.commands, plan.landmarks)
    folder, files = Path(steps.folder), {**steps.files, SCRIPT_NAME: script}
    _remove_folder(folder)
    if os.path.lexists(folder):
        raise KvshimError(f"{folder} is in the way: remove it, or pass another name in --output")
    try:
        with create_private(file) as draft:  # in pieces, to save memory
            for number, name in enumerate(plan.manifests):
                draft.write(b"---\n" * bool(number) + plan.document(name).encode())
        sync(file)
        folder.mkdir(0o700)
        for each, text in files.items():
            write_draft(folder / each, text.encode())
    except OSError as error:
        with suppress(OSError):
            file.unlink()  # kubectl would accept a truncated file
        _remove_folder(folder)
        raise KvshimError(f"cannot write {file}: {error.strerror or error}") from None
    give_to_user(file, *(folder / name for name in files), folder)


def _remove_folder(folder: Path) -> None:
    """Only if it holds nothing but the files of an undo."""
    with suppress(OSError):
        files = list(folder.iterdir())
        if not folder.is_symlink() and all(re.fullmatch(FILE_PATTERN, f.name) for f in files):
            for each in files:
                each.unlink()
            folder.rmdir()


def instructions(plan: Plan, steps: Steps, file: Path | None) -> Iterator[str]:
    """The end of the report, for a plan that is not empty."""
    number = f"{len(plan.manifests)} manifest{'s' * (len(plan.manifests) != 1)}"
    if plan.manifests.keys() - plan.replaced:
        yield "UIDs, status subresources and rollout history do not come back."
    done = f"Printed {number}."
    if not plan.manifests:
        done = "There are no manifests."
    elif file is not None:
        secrets = ", with Secrets," if plan.has_secrets else ""
        done = f"Wrote {number}{secrets} to {file} and {steps.folder}/."
        script = shell(os.path.join(os.curdir, steps.folder, SCRIPT_NAME))
        yield f"`bash {script}` runs all commands below, and skips objects that already exist."
        if len(steps.parts) > 1:
            yield f"Note: To change a manifest, edit it in {steps.folder}/: no step reads {file}."
    elif plan.applied:
        yield (
            "Warning: Field ownership comes back only with -o FILE. Without it, the next apply"
            " may report conflicts, or keep fields that its source has dropped."
        )
    yield f"{done} The cluster is unchanged until you run:"
    yield from (f"  {line(command)}" for command in steps.commands)
