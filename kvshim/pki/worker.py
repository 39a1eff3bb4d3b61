"""The child process of `kvshim.pki.child`: `python -m kvshim.pki.worker`.

It reads one operation from stdin, writes the refusal and the result to stdout, and opens no file.
"""

import ast
import gc
import os
import sys


def main() -> None:
    """Run the operation on stdin. Unexpected errors are named without values, which may be keys."""
    gc.disable()  # a node's first start waits for this process
    try:
        answer = _answer(*ast.literal_eval(sys.stdin.read()))
    except ImportError as error:
        sys.exit(f"{error}: reinstall kvshim")
    except Exception as error:
        sys.exit(f"unexpected {type(error).__name__}; if kvshim was upgraded, restart the node")
    sys.stdout.write(f"\n{answer!a}")
    sys.stdout.flush()
    os._exit(0)


def _answer(name: str, arguments: tuple[object, ...]) -> tuple[str, object]:
    from kvshim.pki import operations
    from kvshim.pki.certificates import PkiError

    try:
        return "", getattr(operations, name)(*arguments)
    except PkiError as error:
        return str(error), None


if __name__ == "__main__":
    main()
