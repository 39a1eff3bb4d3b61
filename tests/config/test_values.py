"""Values are parsed as Go parses them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.config.url import Scheme, Url, bind_problem, parse_url, parse_urls
from kvshim.config.values import (
    parse_bool,
    parse_duration,
    parse_gates,
    parse_int,
    parse_size,
    parse_strings,
)
from tests.support.messages import pattern, wording

MS = 1_000_000
SECOND = 1000 * MS


@pytest.mark.parametrize(
    ("text", "nanoseconds"),
    [
        ("100ms", 100 * MS),
        ("5m0s", 300 * SECOND),
        ("1.5h", 5400 * SECOND),
        ("2h45m30.5s", 9930 * SECOND + 500 * MS),
        ("-3s", -3 * SECOND),
        ("+3s", 3 * SECOND),
        ("0", 0),
        ("-0", 0),
        (".5s", 500 * MS),
        ("1.s", SECOND),
        ("1us", 1000),
        ("1µs", 1000),
        ("1μs", 1000),
        ("7ns", 7),
        ("0.3333333333333333333h", 1_199_999_999_999),
    ],
)
def test_duration_is_parsed_as_in_go(text, nanoseconds):
    assert parse_duration(text) == nanoseconds


@pytest.mark.parametrize(
    "text", ["", "5", "s", "5 s", "5s ", "5d", "1h-3m", ".s", "+", "-", "1e3s", "5S", "300000h0x"]
)
def test_duration_that_go_refuses_is_refused(text):
    with pytest.raises(ValueError, match=pattern(wording("value.not_a_duration"))):
        parse_duration(text)


def test_duration_beyond_64_bits_is_refused():
    with pytest.raises(ValueError, match=pattern(wording("value.duration_too_long"))):
        parse_duration("3000000h")


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("8Gi", 8 << 30), ("8GiB", 8 << 30), ("8 GiB", 8 << 30), ("8GB", 8 * 10**9),
        ("8G", 8 * 10**9), ("1.5Mi", 3 << 19), ("100k", 100_000), ("2tib", 2 << 40),
        ("8", None), ("8B", None), ("GB", None), ("-8GB", None), ("0.0001K", None), ("8XB", None),
    ],
)  # fmt: skip
def test_size_may_have_a_unit(text, size):
    assert parse_size(text) == size


@given(st.integers(0, 10_000), st.integers(0, 59), st.integers(0, 59), st.integers(0, 999_999_999))
def test_duration_in_gos_format_round_trips(hours, minutes, seconds, nanoseconds):
    text = f"{hours}h{minutes}m{seconds}.{nanoseconds:09d}s"
    expected = (hours * 3600 + minutes * 60 + seconds) * SECOND + nanoseconds
    assert parse_duration(text) == expected


@pytest.mark.parametrize(
    ("text", "number"),
    [("7", 7), ("+7", 7), ("-7", -7), ("0x1F", 31), ("0o17", 15), ("017", 15), ("0b11", 3),
     ("1_000", 1000), ("0", 0)],
)  # fmt: skip
def test_number_may_have_any_of_gos_bases(text, number):
    assert parse_int(text, -100, 10_000) == number


@pytest.mark.parametrize("text", ["", "-", "08", " 7", "7 ", "7.0", "1e3", "٣", "--7", "0x", "_1"])
def test_number_that_go_refuses_is_refused(text):
    with pytest.raises(
        ValueError, match=pattern(wording("value.expected", expected=wording("value.whole_number")))
    ):
        parse_int(text, -100, 10_000)


def test_number_outside_its_type_is_refused_with_the_limits():
    with pytest.raises(
        ValueError, match=pattern(wording("value.out_of_range", low=0, high=4294967295))
    ):
        parse_int("4294967296", 0, 2**32 - 1)


@pytest.mark.parametrize("text", ["1", "t", "T", "true", "TRUE", "True"])
def test_bool_true_has_gos_spellings(text):
    assert parse_bool(text) is True


@pytest.mark.parametrize("text", ["0", "f", "F", "false", "FALSE", "False"])
def test_bool_false_has_gos_spellings(text):
    assert parse_bool(text) is False


@pytest.mark.parametrize("text", ["", "yes", "no", "on", "tRUE", " true"])
def test_bool_refuses_other_words(text):
    with pytest.raises(ValueError, match=pattern(wording("value.not_a_boolean"))):
        parse_bool(text)


def test_list_of_an_empty_text_is_empty():
    assert parse_strings("") == ()
    assert parse_strings("a,b") == ("a", "b")


def test_feature_gates_are_names_with_bools():
    known = {"A": False, "B": True}
    assert parse_gates("A=true, B = f,", known) == {"A": True, "B": False}


@pytest.mark.parametrize(
    ("text", "reason"),
    [("A", "missing bool value for A"), ("C=true", "unrecognized feature gate: C"),
     ("A=maybe", "A=maybe: " + wording("value.not_a_boolean"))],
)  # fmt: skip
def test_wrong_feature_gate_is_named(text, reason):
    with pytest.raises(ValueError, match=pattern(reason)):
        parse_gates(text, {"A": False})


@pytest.mark.parametrize(
    ("text", "url"),
    [
        ("http://127.0.0.1:2379", Url(Scheme.HTTP, "127.0.0.1", 2379)),
        (" HTTPS://Host.example:1 ", Url(Scheme.HTTPS, "host.example", 1)),
        ("https://[::1]:2379", Url(Scheme.HTTPS, "::1", 2379)),
        ("https://[fe80::1%25eth0]:2379", Url(Scheme.HTTPS, "fe80::1%25eth0", 2379)),
        ("http://:80", Url(Scheme.HTTP, "", 80)),
        ("unix:///run/kv.sock", Url(Scheme.UNIX, "/run/kv.sock", 0)),
        ("unixs://localhost:2379", Url(Scheme.UNIXS, "localhost:2379", 0)),
        ("unix:/run/kv.sock", Url(Scheme.UNIX, "/run/kv.sock", 0)),
    ],
)
def test_url_is_parsed(text, url):
    assert parse_url(text) == url


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("127.0.0.1:2379", "URL scheme must be"),
        ("", "URL scheme must be"),
        ("ftp://1.2.3.4:5", "URL scheme must be"),
        ("http://1.2.3.4", 'does not have the form "host:port"'),
        ("http://1.2.3.4:", 'does not have the form "host:port"'),
        ("http://1.2.3.4:5/", "must not contain a path"),
        ("http://1.2.3.4:x", "port"),
        ("http://1.2.3.4:65536", "port"),
        ("http://[::1:5", "invalid"),
        ("http://a b:1", wording("value.url_bad_host")),
        ("http://%61:1", wording("value.url_bad_host")),
        ("unix://", wording("value.url_without_socket_path")),
    ],
)
def test_wrong_url_is_refused_with_the_reason(text, reason):
    with pytest.raises(ValueError, match=pattern(reason)):
        parse_url(text)


def test_url_prints_as_it_is_written():
    for text in ("https://[::1]:2379", "http://127.0.0.1:80", "unix:///run/kv.sock"):
        assert str(parse_url(text)) == text


def test_url_list_is_sorted_without_duplicates():
    urls = parse_urls("https://b:1,https://a:1,https://b:1")
    assert [url.host for url in urls] == ["a", "b"]


def test_url_to_bind_must_not_have_a_host_name():
    assert bind_problem(parse_url("http://example.com:1")) is not None
    assert bind_problem(parse_url("http://:1")) is not None
    for text in ("http://localhost:1", "http://0.0.0.0:1", "https://[::]:1", "unix://a"):
        assert bind_problem(parse_url(text)) is None
