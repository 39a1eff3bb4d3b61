"""The `*_cases` modules hold the tests that run on each transport."""

import pytest

pytest.register_assert_rewrite(*(f"{__name__}.{name}_cases" for name in ("call", "server", "tls")))
