"""Translates an object store's error into a message that says what to do. Pure.

obstore's errors are text: a line with the address, then the server's response, then the library's
internal state. An address may hold a signature and a response may hold a key, so only known error
codes are quoted.
"""

import os
import re
import socket
from typing import Final

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.object_settings import Cloud, endpoint_host
from raft.transport.resolver import Resolver, is_name

_CODE: Final = re.compile(r"<Code>(\w{1,64})</Code>")
_CODE_OF_FILE: Final = re.compile(r"request failed for key .*\(code: (\w{1,64})\)")
"""A bulk delete succeeds as a request, and reports each file: S3 by a code, Azure by a status."""

_STATUS: Final = re.compile(r"status code: (\d{3})|status: (\d{3})\b")
_ADDRESS: Final = re.compile(r"\w+://\S*")

_CREDENTIALS: Final = "rejected the credentials: check {credentials}"
_RIGHTS: Final = (
    "denied access: check that the credentials are correct and allow read, write, list and delete"
)
_NO_BUCKET: Final = "has no such {bucket}: create it, or correct the URL"
_REGION: Final = "has this {bucket} in a different region: set AWS_REGION to that region"
_NO_PARTS: Final = (
    "lost the parts of a multipart upload: try again later, and check that no lifecycle rule of "
    "the {bucket} aborts incomplete uploads too early"
)
_CLOCK: Final = "rejected the request because of clock skew: correct this machine's clock"
_FULL: Final = "is full: free up space or raise its quota"
_IMMUTABLE: Final = "does not allow overwriting files: use a {bucket} without a retention policy"
_CAPPED: Final = (
    "refused the request, because a cap of the account is exceeded: raise it in the provider's "
    "console, and see docs/backups.md#requests-and-traffic"
)
_BUSY: Final = "is overloaded or unavailable: try again later"

_NO_BUCKET_CODES: Final = ("NoSuchBucket", "ContainerNotFound", "InvalidBucketName")
_NO_PARTS_CODES: Final = ("NoSuchUpload", "InvalidBlockList")

_BY_CODE: Final = {
    "InvalidAccessKeyId": _CREDENTIALS,
    "SignatureDoesNotMatch": _CREDENTIALS,
    "InvalidToken": _CREDENTIALS,
    "InvalidSecurity": _CREDENTIALS,
    "ExpiredToken": _CREDENTIALS,
    "AuthenticationFailed": _CREDENTIALS,
    "InvalidAuthenticationInfo": _CREDENTIALS,
    "NoAuthenticationInformation": _CREDENTIALS,
    **dict.fromkeys(_NO_BUCKET_CODES, _NO_BUCKET),
    **dict.fromkeys(_NO_PARTS_CODES, _NO_PARTS),
    "PermanentRedirect": _REGION,
    "AuthorizationHeaderMalformed": _REGION,
    "IllegalLocationConstraintException": _REGION,
    "RequestTimeTooSkewed": _CLOCK,
    "QuotaExceeded": _FULL,
    "XMinioStorageFull": _FULL,
    "XMinioAdminBucketQuotaExceeded": _FULL,
    "InsufficientStorage": _FULL,
    "SlowDown": _BUSY,
    "InternalError": _BUSY,
    "ServiceUnavailable": _BUSY,
}

_BY_STATUS: Final = {
    "401": _CREDENTIALS,
    "403": _RIGHTS,
    "404": "has no such {bucket} or file",
    "407": "is behind a proxy that requires authentication: check HTTPS_PROXY",
    "413": "does not accept files of this size",
    "429": _BUSY,
    "507": _FULL,
}

_LOCKED: Final = (
    r"(?i)by object lock|WORM protected|retention policy|is immutable|legal hold"
    r"|<Code>(?:BlobImmutable|ObjectLocked|RetentionPolicyNotMet|ObjectUnderActiveHold)"
)

_CAP: Final = r"(?i)(?:\b|_)cap[ _]exceeded"

_INTERRUPTED: Final = (
    r"IncompleteMessage|ConnectionReset|BrokenPipe|UnexpectedEof|kind: (?:Interrupted|Decode)"
    # The library resumes an interrupted download with a range request, which some servers
    # mishandle.
    r"|partial response|CONTENT_RANGE|Requested \S+, got"
)

TIMED_OUT: Final = "did not respond in time"
_LOOKUP_SECONDS: Final = 1.0

_BY_TEXT: Final = (
    (
        r"169\.254\.|metadata\.google|/latest/api/token|/metadata/identity",
        "requires credentials, but none were found: set {credentials}",
    ),
    (r"redirect without LOCATION", _REGION),
    (r"ProxyAuthRequired", _BY_STATUS["407"]),
    (r"dns error", "has a host name that cannot be resolved: check {endpoint} and DNS"),
    (
        r"UnknownIssuer",
        "has a certificate signed by an unknown CA: set {ca} to that CA's certificate file",
    ),
    (
        r"CaUsedAsEndEntity",
        "has a certificate that is marked as a CA, as self-signed ones often are: make the server "
        "a new one, with `-addext basicConstraints=CA:FALSE` for openssl, and name it in {ca}",
    ),
    (
        r"InvalidCertificate\(\s*(?:Expired|NotValid)",
        "has an invalid certificate: it has expired or is for a different host name",
    ),
    (r"InvalidCertificate", "has a certificate that cannot be verified: check it, and {ca}"),
    (r"InvalidContentType", "does not use TLS: use http:// in {endpoint}"),
    (r"ConnectionRefused", "refused the connection: check {endpoint}"),
    (r"Unreachable", "is unreachable: check {endpoint} and the network"),
    (r"TimedOut|kind: Timeout|operation timed out", TIMED_OUT),
    (
        r"BadScheme",
        "has an http:// endpoint: set {prefix}ALLOW_HTTP=true to allow connections without TLS",
    ),
    (
        _INTERRUPTED,
        "closed the connection: try again later; if the problem persists, check {endpoint}",
    ),
    (
        r"Parse\(|Got invalid|[Uu]nable to extract metadata",
        "sent a response that is not from an object store: check {endpoint} and any proxy",
    ),
    (r"Account must be specified", "requires an account name: set AZURE_STORAGE_ACCOUNT_NAME"),
    (
        r"Invalid Access Key",
        "cannot be used with a malformed account key: check AZURE_STORAGE_ACCOUNT_KEY",
    ),
    (
        r"service account file|application credentials",
        "requires a key file: check that GOOGLE_APPLICATION_CREDENTIALS points to one",
    ),
)


class ConnectionInterrupted(DestinationError):
    """The connection was closed before the response was complete."""


async def dns_note(cloud: Cloud) -> str:
    """What to add to `TIMED_OUT`, since the library does not say which step it waited for."""
    if is_name(host := endpoint_host(os.environ, cloud)):
        try:
            await Resolver().find(host, _LOOKUP_SECONDS)
        except (OSError, ValueError) as error:
            if isinstance(error, socket.gaierror) and error.errno == socket.EAI_AGAIN:
                return f", and neither did the name server for {host}: check DNS"
    return ""


def lacks_bucket(error: Exception) -> bool:
    """Is the bucket missing, rather than a file in it?"""
    return _code(error) in _NO_BUCKET_CODES


def lacks_parts(error: Exception) -> bool:
    """Has the server lost the parts of the multipart upload that it was asked to complete?"""
    return _code(error) in _NO_PARTS_CODES


def lacks_file(error: Exception) -> bool:
    """Is the file missing, rather than its bucket?"""
    if isinstance(error, FileNotFoundError):
        return not lacks_bucket(error)
    return _code(error) == "NoSuchKey"


def wants_checksum(error: Exception) -> bool:
    """Was an upload refused for having no checksum, as by a bucket with Object Lock?"""
    named = re.search(r"(?i)Content-?MD5|x-amz-checksum", str(error))
    return _status(error) == "400" and named is not None


def was_refused(error: Exception) -> bool:
    """Did a working server reject this request, for a reason specific to the request?"""
    status = _status(error)
    if _code(error) in _BY_CODE or status in ("401", "407", "408", "429"):
        return False
    if status:
        return status.startswith("4") or status == "501"
    return was_about_one_file(error) or "invalid DeleteObjects response" in str(error)


def was_unsupported(error: Exception) -> bool:
    """Could a request that `was_refused` have had a header that the server does not support?"""
    return _status(error) in ("400", "501")


def was_about_one_file(error: Exception) -> bool:
    """Did the server run a bulk delete, and report a failure for one file?"""
    return _CODE_OF_FILE.search(str(error)) is not None


def describe_delete_error(error: Exception) -> str:
    """Like `describe_error`, for a delete that `was_refused`."""
    message = "refused to delete files"
    if re.search(_LOCKED, str(error)):
        message += ": Object Lock or a retention policy protects them"
    elif re.search(_CAP, str(error)):
        message += ": a cap of the account is exceeded"
    elif _status(error) == "403" or _code(error) == "AccessDenied":
        message += ": the credentials or the bucket's policy do not allow it"
    return _with_answer(message, error)


def was_interrupted(error: Exception) -> bool:
    """Was the connection closed before the response was complete?"""
    text = str(error)
    return _STATUS.search(text) is None and re.search(_INTERRUPTED, text) is not None


def describe_error(error: Exception, cloud: Cloud) -> str:
    """The reason as a predicate: the caller prepends the name of the object store."""
    text = str(error)
    code = _code(error)
    status = _status(error)
    message = _BY_CODE.get(code) or _BY_STATUS.get(status)
    if re.search(_LOCKED, text):
        message = _IMMUTABLE
    elif re.search(_CAP, text):
        message = _CAPPED
    elif status == "403" and not code:  # the response to HEAD gives no reason
        message = f"{_RIGHTS}, and that no cap of the account is exceeded"
    if message is None and status.startswith("5"):
        message = _BUSY
    if message is None:
        message = next((message for pattern, message in _BY_TEXT if re.search(pattern, text)), None)
    if message is None and not status:
        return f"cannot be used: {_first_line(text) or type(error).__name__}"
    message = (message or "rejected the request").format(
        prefix=cloud.prefix,
        credentials=cloud.credentials,
        bucket=cloud.bucket,
        endpoint=cloud.endpoint,
        ca="AWS_CA_BUNDLE" if cloud.prefix == "AWS_" else "SSL_CERT_FILE",
    )
    return _with_answer(message, error)


def _with_answer(message: str, error: Exception) -> str:
    answer = f"{_status(error)} {_code(error)}".strip()
    return f"{message} ({answer})" if answer else message


def _status(error: Exception) -> str:
    if (match := _CODE_OF_FILE.search(str(error))) and match[1].isdigit():
        return match[1]
    return (match[1] or match[2]) if (match := _STATUS.search(str(error))) else ""


def _code(error: Exception) -> str:
    match = _CODE.search(str(error)) or _CODE_OF_FILE.search(str(error))
    return match[1] if match and not match[1].isdigit() else ""


def _first_line(text: str) -> str:
    """The first line without the library's name and without addresses, which may be signed."""
    line = text.strip().partition("\n")[0].removeprefix("Generic ")
    return _ADDRESS.sub("...", line.rpartition(" - ")[2] or line)[:200]
