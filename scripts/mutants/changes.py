"""The mutants of a source file, each one change inside a function, and seeded samples of them."""

import ast
import copy
import random
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path

COMPARISONS: dict[type[ast.cmpop], ast.cmpop] = {
    ast.Lt: ast.LtE(),
    ast.LtE: ast.Lt(),
    ast.Gt: ast.GtE(),
    ast.GtE: ast.Gt(),
    ast.Eq: ast.NotEq(),
    ast.NotEq: ast.Eq(),
    ast.In: ast.NotIn(),
    ast.NotIn: ast.In(),
}
OPPOSITES = {"min": "max", "max": "min", "any": "all", "all": "any"}
LOG_CALL = re.compile(r"_?log(ger)?\.(debug|info|warning|error|exception)\(")

Code = ast.expr | ast.stmt


@dataclass(frozen=True, slots=True)
class Mutant:
    path: str
    kind: str
    old: Code
    new: Code

    @property
    def name(self) -> str:
        """`path:line:columns:kind`."""
        old = self.old
        return f"{self.path}:{old.lineno}:{old.col_offset}-{old.end_col_offset}:{self.kind}"

    @property
    def folder(self) -> str:
        return self.path.rpartition("/")[0]

    @property
    def change(self) -> str:
        old, new = (ast.unparse(code).splitlines()[0] for code in (self.old, self.new))
        return f"{old} -> {'one iteration' if isinstance(self.old, ast.While) else new}"

    def applied_to(self, source: str) -> str:
        tree = ast.parse(source)
        return ast.unparse(_Replacer(self).visit(tree))


class _Replacer(ast.NodeTransformer):
    def __init__(self, mutant: Mutant) -> None:
        self._mutant = mutant
        self._old = ast.dump(mutant.old, include_attributes=True)

    def visit(self, node: ast.AST) -> ast.AST:
        same_type = type(node) is type(self._mutant.old)
        if same_type and ast.dump(node, include_attributes=True) == self._old:
            return self._mutant.new
        return self.generic_visit(node)


def mutants_of(root: Path, path: str) -> list[Mutant]:
    return [
        Mutant(path, kind, old, new)
        for function in _functions(ast.parse((root / path).read_text()))
        for statement in function.body
        for old in _code(statement)
        for kind, new in _changes(old)
        # Any test notices a missing attribute.
        if not (function.name == "__init__" and isinstance(old, ast.Assign))
    ]


def sample(root: Path, folders: Sequence[str], seed: int, count: int) -> list[Mutant]:
    """An equal share from each folder. A larger count extends the sample of a smaller one."""
    shares = []
    for folder in folders:
        paths = [f"{folder}/{path.name}" for path in sorted((root / folder).glob("*.py"))]
        share = [mutant for path in paths for mutant in mutants_of(root, path)]
        random.Random(f"{seed} {folder}").shuffle(share)
        shares.append(share)
    return [mutant for row in zip_longest(*shares) for mutant in row if mutant][:count]


def _functions(
    scope: ast.Module | ast.ClassDef,
) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def _code(node: ast.AST) -> Iterator[Code]:
    """All statements and expressions, except assertions and what only words a message."""
    if isinstance(node, ast.Assert | ast.JoinedStr):
        return
    if isinstance(node, ast.Expr) and LOG_CALL.match(ast.unparse(node)):
        return
    if isinstance(node, ast.expr | ast.stmt):
        yield node
    for child in ast.iter_child_nodes(node):
        yield from _code(child)


def _changes(node: Code) -> Iterator[tuple[str, Code]]:
    match node:
        case ast.Compare(ops=ops):
            for n, op in enumerate(ops):
                if other := COMPARISONS.get(type(op)):
                    yield f"compare{n}", _with(node, ops=[*ops[:n], other, *ops[n + 1 :]])
        case ast.BoolOp(values=values):
            for n in range(len(values)):
                yield f"omit{n}", _with(node, values=values[:n] + values[n + 1 :])
        case ast.BinOp(op=ast.Add() | ast.Sub(), left=left):
            yield "left", left
        case ast.Call(ast.Name(name), arguments) if name in OPPOSITES:
            yield "opposite", _with(node, func=ast.Name(OPPOSITES[name]))
            if len(arguments) == 2:
                yield from ((f"only{n}", argument) for n, argument in enumerate(arguments))
        case ast.Constant(bool(value)):
            yield "flip", ast.Constant(not value)
        case ast.If() | ast.IfExp():
            yield "never", _with(node, test=ast.Constant(value=False))
        case ast.While(body=body):
            yield "once", _with(node, body=[*body, ast.Break()])
        case ast.Continue():
            yield "break", ast.Break()
        case ast.Expr(ast.Call() | ast.Await()) | ast.AugAssign() | ast.Delete():
            yield "delete", ast.Pass()
        case ast.Assign([ast.Attribute() | ast.Subscript()]):
            yield "delete", ast.Pass()


def _with(node: Code, **fields: object) -> Code:
    changed = copy.copy(node)
    vars(changed).update(fields)
    return changed
