"""Error messages and environment settings of object stores."""

from collections.abc import Mapping
from pathlib import Path

import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.object_clients import LIMITS
from kvshim.backup.destination.object_errors import describe_error, lacks_bucket, was_interrupted
from kvshim.backup.destination.object_settings import (
    CLOUDS,
    client_of,
    config_of,
    has_identity,
    tidy,
)
from kvshim.backup.destination.object_store import PART_BYTES, PARTS_AT_ONCE, ObjectStore
from kvshim.backup.destination.opening import open_destination
from kvshim.backup.layout import position
from tests.support.messages import pattern, says, wording

S3, GOOGLE, AZURE = CLOUDS["s3"], CLOUDS["gs"], CLOUDS["az"]


def failed(answer: str, about: str = "PUT https://host/b/x?X-Amz-Signature=abc") -> Exception:
    """An error as obstore writes it."""
    line = f"Generic S3 error: Error performing {about} in 1.2ms, after 3 retries - {answer}"
    return ValueError(f'{line}\n\nDebug source:\nGeneric {{\n    store: "S3",\n}}')


def refused(status: str, code: str = "") -> Exception:
    body = (
        f"<Error><Code>{code}</Code><AWSAccessKeyId>AKIA</AWSAccessKeyId></Error>" if code else ""
    )
    return failed(f"Server returned non-2xx status code: {status}: {body}")


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (
            refused("403 Forbidden", "InvalidAccessKeyId"),
            wording(
                "object_store.credentials_refused",
                credentials=wording(
                    "object_store.aws_variables", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"
                ),
            )
            + " (403 InvalidAccessKeyId)",
        ),
        (
            refused("404 Not Found", "NoSuchBucket"),
            wording("object_store.no_bucket", bucket="bucket") + " (404 NoSuchBucket)",
        ),
        (refused("507 Insufficient Storage"), wording("object_store.full") + " (507)"),
        (refused("500 Oh"), wording("object_store.overloaded") + " (500)"),
        (refused("402 Payment Required"), wording("object_store.refused") + " (402)"),
        (
            failed("HTTP error: error sending request\n dns error"),
            wording("object_store.unknown_host", endpoint="AWS_ENDPOINT_URL"),
        ),
        (
            failed("HTTP error", "PUT http://169.254.169.254/latest/api/token"),
            wording(
                "object_store.no_credentials",
                credentials=wording(
                    "object_store.aws_variables", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"
                ),
            ),
        ),
        (failed("something new"), wording("object_store.other_error", text="something new")),
        (ValueError(""), wording("object_store.other_error", text="ValueError")),
        (
            ValueError("see https://host/x?sig=abc"),
            wording("object_store.other_error", text="see ..."),
        ),
    ],
    ids=lambda value: "" if isinstance(value, Exception) else value[:20],
)
def test_object_store_error_is_one_sentence_without_secrets(error: Exception, said: str):
    assert describe_error(error, S3) == said


def test_object_store_error_names_the_variables_of_its_cloud():
    assert "GOOGLE_APPLICATION_CREDENTIALS" in describe_error(refused("401 No"), GOOGLE)
    assert "AZURE_STORAGE_ACCOUNT_KEY" in describe_error(refused("401 No"), AZURE)
    assert says(
        describe_error(refused("404 No", "ContainerNotFound"), AZURE),
        wording("object_store.no_bucket", bucket="container…"),
    )


def test_missing_bucket_is_told_from_a_missing_file():
    assert lacks_bucket(refused("404 Not Found", "NoSuchBucket"))
    assert not lacks_bucket(refused("404 Not Found", "NoSuchKey"))


def test_error_answer_is_told_from_a_broken_connection():
    assert was_interrupted(failed("error sending request: IncompleteMessage"))
    assert not was_interrupted(refused("503 ConnectionReset"))


def test_cloud_variables_lose_quotes_and_comments():
    environ = {
        "AWS_ACCESS_KEY_ID": '"AKIA"\n',
        "AWS_SECRET_ACCESS_KEY": " a/b+c= # of the backup user",
        "AWS_SESSION_TOKEN": "",
        "AWS_REGION": "eu-central-1\r",
        "GOOGLE_SERVICE_ACCOUNT_KEY": ' {"a": 1} ',
        "HOME": " /root ",
    }
    tidy(environ, S3)
    assert environ == {
        "AWS_ACCESS_KEY_ID": "AKIA",
        "AWS_SECRET_ACCESS_KEY": "a/b+c=",
        "AWS_REGION": "eu-central-1",
        "GOOGLE_SERVICE_ACCOUNT_KEY": ' {"a": 1} ',
        "HOME": " /root ",
    }


def test_azure_variables_of_its_own_tools_are_known():
    environ = {"AZURE_STORAGE_ACCOUNT": "name", "AZURE_STORAGE_KEY": "a2V5"}
    assert config_of(environ, AZURE) == {"account_name": "name", "account_key": "a2V5"}
    assert has_identity(environ, AZURE)
    assert not has_identity({}, AZURE)


@pytest.mark.parametrize(
    ("environ", "options"),
    [
        ({}, {}),
        ({"AWS_ENDPOINT": "https://minio:9000"}, {}),
        ({"AWS_ENDPOINT": "http://minio:9000"}, {"allow_http": True}),
        ({"AWS_ENDPOINT_URL": "HTTP://[::1]:9000/s3/"}, {"allow_http": True}),
        ({"AWS_ALLOW_HTTP": "true"}, {"allow_http": True}),
        ({"AWS_ALLOW_HTTP": "0"}, {}),
    ],
)
def test_plain_http_is_allowed_by_the_endpoint(environ: Mapping[str, str], options):
    assert client_of(environ, S3) == options


@pytest.mark.parametrize(
    ("endpoint", "advice"),
    [
        (
            "minio:9000",
            wording(
                "object_store.endpoint_without_scheme", variable="AWS_ENDPOINT", value="minio:9000"
            ),
        ),
        ("s3://bucket", wording("object_store.endpoint_without_scheme")),
        ("https://", wording("object_store.endpoint_with_more")),
        ("https://min io:9000", wording("object_store.endpoint_with_more")),
        (
            "https://minio:9000?x=secret",
            wording(
                "object_store.endpoint_with_more",
                variable="AWS_ENDPOINT",
                value="https://minio:9000",
            ),
        ),
        (
            "https://me:secret@minio:9000",
            wording(
                "object_store.endpoint_with_more",
                variable="AWS_ENDPOINT",
                value="https://minio:9000",
            ),
        ),
        (
            "https://me:sec/ret@minio:9000",
            wording(
                "object_store.endpoint_with_more",
                variable="AWS_ENDPOINT",
                value="https://minio:9000",
            ),
        ),
    ],
)
def test_invalid_endpoint_is_refused_without_showing_its_secrets(endpoint: str, advice: str):
    with pytest.raises(DestinationError) as refusal:
        client_of({"AWS_ENDPOINT": endpoint}, S3)
    assert says(str(refusal.value), advice)
    assert "secret" not in str(refusal.value)


@pytest.mark.parametrize(
    ("url", "variables", "advice"),
    [
        (
            "az://box/x",
            {},
            wording("object_store.azure_account_missing", "AZURE_STORAGE_ACCOUNT_NAME"),
        ),
        (
            "az://box/x",
            {"AZURE_STORAGE_ACCOUNT": "name", "AZURE_STORAGE_KEY": "not base64!"},
            wording("object_store.azure_key_invalid", "AZURE_STORAGE_ACCOUNT_KEY"),
        ),
        (
            "gs://bucket/x",
            {"GOOGLE_APPLICATION_CREDENTIALS": "/nowhere.json"},
            wording("object_store.google_key_file_missing", "GOOGLE_APPLICATION_CREDENTIALS"),
        ),
        (
            "s3://my bucket/x",
            {},
            wording("object_store.other_error", text="invalid domain character"),
        ),
        ("s3://bucket/a//b", {}, "contained empty path segment"),
    ],
)
async def test_unusable_object_store_settings_are_refused_before_any_request(
    url: str, variables: Mapping[str, str], advice: str, monkeypatch: pytest.MonkeyPatch
):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(DestinationError, match=url.partition("/x")[0]) as refusal:
        await open_destination(url)
    assert says(str(refusal.value), advice)
    assert "\n" not in str(refusal.value)


async def test_unreadable_upload_is_not_blamed_on_the_object_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test-id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test-secret")
    monkeypatch.setenv("AWS_ENDPOINT", "http://127.0.0.1:1")
    place = await ObjectStore.open("s3://bucket/x")
    with pytest.raises(
        DestinationError,
        match="^" + pattern(wording("file.cannot_read", path="…none", error="No such file")),
    ):
        await place.put_file("c/5", tmp_path / "none")


def test_parts_of_large_files_fit_a_line_of_1_mbit_a_second():
    seconds = LIMITS.client(LIMITS.part)["timeout"].total_seconds()
    assert seconds >= PARTS_AT_ONCE * PART_BYTES * 8 / 1e6
    small = LIMITS.client(LIMITS.small)["timeout"].total_seconds()
    assert small >= position.PART_BYTES * 8 / 1e6
