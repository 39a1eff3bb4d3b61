"""Label selectors mean what they mean to kubectl."""

import pytest

from kvshim.inspection.kubernetes.labels import LabelSelector


def test_every_term_must_hold():
    content = {"metadata": {"labels": {"a.io/app": "web", "tier": ""}}}
    good = ["a.io/app=web", "a.io/app == web", "tier=", "tier", "!x", "x!=y", "x notin (y)"]
    good += ["a.io/app in (db, web), tier"]
    bad = ["a.io/app!=web", "x", "x=", "!tier", "a.io/app notin (web)", "tier,a.io/app=db"]
    assert [text for text in good + bad if LabelSelector(text).matches(content)] == good


@pytest.mark.parametrize("text", ["", "a=b,", "a in b", "a=(", "!a=b"])
def test_anything_else_is_refused(text):
    with pytest.raises(ValueError, match="app=web"):
        LabelSelector(text)
