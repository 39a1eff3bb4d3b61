"""A response header has protobuf's encoding."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from kvshim.serving.api.header import Headers


@pytest.mark.parametrize("term", [0, 1, 300, (1 << 64) - 1])
@pytest.mark.parametrize("revision", [1, 127, 1 << 14, (1 << 63) - 1])
def test_encoded_header_equals_the_message(revision: int, term: int):
    status = SimpleNamespace(term=term)
    log = SimpleNamespace(status=lambda: status)
    store = SimpleNamespace(revision=5)
    headers = Headers((1 << 64) - 1, 7, cast("Any", store), cast("Any", log))
    assert headers.encode(revision) == headers.make(revision).SerializeToString()
    status.term = term // 2
    assert headers.encode(revision) == headers.make(revision).SerializeToString()
