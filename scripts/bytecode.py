"""Writes the bytecode of a package's tree, which is the same on all architectures.

The service cannot write it, and would otherwise compile its modules at each start.
"""

import ast
import importlib.util
import marshal
import warnings
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

UNCHECKED: Final = b"\1\0\0\0"
"""The flags of bytecode that is used without a look at its source (PEP 552)."""

_Documented = ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef


def write(tree: Path, folders: Iterable[Path], edit: Callable[[ast.Module], None]) -> None:
    """Compile the folders' modules. Python corrects their paths when it loads them."""
    for file in (file for folder in folders for file in folder.rglob("*.py")):
        source, name = file.read_bytes(), str(file.relative_to(tree))
        with warnings.catch_warnings(action="ignore", category=SyntaxWarning):
            module = ast.parse(source, name)
            edit(module)
            code = compile(module, name, "exec", dont_inherit=True)
        cached = Path(importlib.util.cache_from_source(file))
        cached.parent.mkdir(exist_ok=True)
        header = importlib.util.MAGIC_NUMBER + UNCHECKED + importlib.util.source_hash(source)
        cached.write_bytes(header + marshal.dumps(code))


def undocumented(module: ast.Module) -> None:
    """Drop docstrings, as `-OO` does. For libraries, which may read their annotations."""
    for node in ast.walk(module):
        if isinstance(node, _Documented):
            _drop_docstring(node)


def lean(module: ast.Module) -> None:
    """Drop annotations outside classes, and most docstrings: no code of ours reads them.

    Python keeps a function's annotations as a second function, so they take 3 MiB of a node.
    What is decorated keeps its docstring: click shows it as help, and `dataclass` would make one.
    """
    for node in ast.walk(module):
        if isinstance(node, _Documented) and not getattr(node, "decorator_list", None):
            _drop_docstring(node)
        match node:
            case ast.Module():
                node.body = list(map(_without_annotation, node.body))
            case ast.arg():
                node.annotation = None
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                node.returns, node.type_params = None, _used_in_body(node)


def _drop_docstring(node: _Documented) -> None:
    if ast.get_docstring(node, clean=False) is None:
        return
    if len(node.body) == 1:
        node.body[0] = ast.copy_location(ast.Pass(), node.body[0])
    else:
        del node.body[0]  # a `pass` must not precede an import from `__future__`


def _without_annotation(statement: ast.stmt) -> ast.stmt:
    if isinstance(statement, ast.AnnAssign) and statement.value:
        return ast.copy_location(ast.Assign([statement.target], statement.value), statement)
    return statement


def _used_in_body(function: ast.FunctionDef | ast.AsyncFunctionDef) -> list[ast.type_param]:
    names = {
        node.id for each in function.body for node in ast.walk(each) if isinstance(node, ast.Name)
    }
    return [parameter for parameter in function.type_params if parameter.name in names]
