"""Translates modules to C with mypyc, for a Python and an architecture other than its own.

    generate_c.py PYTHON EXTENSION_SUFFIX FOLDER MODULE.py...

`scripts/wheel.py` runs this in a process of its own, in the folder of the sources. It writes the C
files into FOLDER, and beside them `plan.json`: the compiler's flags and each extension's files.
mypyc offers `mypyc_build` and `TargetPython` to build systems; `mypycify` knows only the host.
"""

import importlib.machinery
import json
import re
import shutil
import sys
from pathlib import Path
from unittest.mock import patch

RARE_CODE = """
#define CPy_RARE(function) __attribute__((cold)) __typeof__(function) function;
CPy_RARE(CPy_AddTraceback) CPy_RARE(CPy_TypeErrorTraceback) CPy_RARE(CPy_AttributeError)
CPy_RARE(CPy_TypeError) CPy_RARE(CPyError_OutOfMemory)
#ifdef __ELF__
#define CPy_ONCE __attribute__((cold, section(".text.startup")))
#else
#define CPy_ONCE __attribute__((cold))
#endif
"""
"""The compiler then moves error paths to pages of their own, which a node seldom has to load."""

RUNS_ONCE = re.compile(
    r"^(?=char CPyDef_\w+__top_level__\(void\) \{$"
    r"|(static int|int|PyObject \*) ?CPy(Exec|Init|InitOnly)_\w+\(.*\)$)",
    re.MULTILINE,
)
"""The definitions of the functions that import a module. They are optimised for size."""

OWN_NAMES = re.compile(r"^extern .*(?=^#endif)", re.MULTILINE | re.DOTALL)
HIDDEN = r"#pragma GCC visibility push(hidden)\n\g<0>#pragma GCC visibility pop\n"
"""The compiler then knows that these are in the same library, and reads them without a table."""


def main(python: str, suffix: str, folder: str, *modules: str) -> None:
    # mypyc reads the suffix when it is imported, and writes it into each module's `__file__`.
    with patch.object(importlib.machinery, "EXTENSION_SUFFIXES", [suffix]):
        from mypyc import build
        from mypyc.common import RUNTIME_C_FILES, shared_lib_name
        from mypyc.options import CompilerOptions, TargetPython

    target = TargetPython.parse(python)
    options = CompilerOptions(multi_file=True, target_dir=folder, target_python=target)
    arguments = ["--config-file=", "--cache-dir=/dev/null", "--ignore-missing-imports", *modules]
    ((sources, group),), ((generated, _),), optional = build.mypyc_build(arguments, options)

    shutil.copytree(build.include_dir(), Path(folder, "runtime"), copy_function=shutil.copyfile)
    with Path(folder, "runtime/CPy.h").open("a") as header:
        header.write(RARE_CODE)
    (names,) = Path(folder).glob("__native_internal_*.h")
    names.write_text(OWN_NAMES.sub(HIDDEN, names.read_text()))
    for file in map(Path, generated):
        file.write_bytes(RUNS_ONCE.sub("CPy_ONCE ", file.read_bytes().decode()).encode())
    runtime = [*RUNTIME_C_FILES, *(each.path for each in optional if each.path.endswith(".c"))]
    extensions = {shared_lib_name(group): [*generated, *(f"{folder}/runtime/{c}" for c in runtime)]}
    for module in (source.module for source in sources):
        shim = build.generate_c_extension_shim(module, module.rpartition(".")[2], folder, group)
        extensions[module] = [shim]

    included = sorted({name for each in optional for name in each.include_dirs})
    flags = [f"-I{folder}", *(f"-I{folder}/runtime/{name}" for name in ("", *included))]
    flags += build.get_cflags(compiler_type="unix", opt_level="2", debug_level="0")
    flags.remove("-Werror")  # a newer compiler's warnings must not stop a user's build
    Path(folder, "plan.json").write_text(json.dumps({"flags": flags, "extensions": extensions}))


if __name__ == "__main__":
    main(*sys.argv[1:])
