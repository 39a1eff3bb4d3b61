"""Early progress on front ends."""

from contextlib import closing

from tests.node.front_ends.conftest import Start
from tests.support.early_progress import require_early_progress, require_progress_after_request


def test_both_front_ends_send_early_progress(start: Start):
    with closing(start().client) as one, closing(start().client) as two:
        require_early_progress(one, two, b"/registry/pods")
        require_early_progress(two, one, b"/registry/nodes")
        require_progress_after_request(one, two, b"/registry/secrets")
        require_progress_after_request(two, one, b"/registry/services")
