"""Each target of a transaction's comparison, with each operator, around the key's own value."""

import operator
from itertools import product
from pathlib import Path

from kvshim.base.requests import read_txn
from kvshim.pb.etcd.rpc_pb2 import Compare, TxnRequest
from kvshim.store.apply.compare import decide
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store

OPERATORS = {
    "EQUAL": operator.eq,
    "NOT_EQUAL": operator.ne,
    "GREATER": operator.gt,
    "LESS": operator.lt,
}
TARGETS = [
    ("CREATE", "create_revision", 2, range(7)),
    ("VERSION", "version", 3, range(7)),
    ("MOD", "mod_revision", 4, range(7)),
    ("LEASE", "lease", 5, range(7)),
    ("VALUE", "value", b"v", (b"", b"u", b"v", b"vv", b"w")),
]


def test_comparison_uses_its_own_target_and_operator(tmp_path: Path):
    store = Store(Backend.open(tmp_path / "kv.db", None))
    with store.write() as batch:
        for _ in range(3):
            txn = batch.begin()
            txn.put(b"a", b"v", 5)
            txn.finish()

    with store.read() as view:
        for target, field, stored, operands in TARGETS:
            for result, operand, end in product(OPERATORS, operands, (b"", b"z")):
                compare = Compare(key=b"a", range_end=end, target=target, result=result)
                setattr(compare, field, operand)
                branch = decide(view, read_txn(TxnRequest(compare=[compare]).SerializeToString()))
                assert branch.succeeded == OPERATORS[result](stored, operand), compare
    store.backend.close()
