"""The errors of the S3 API. Clients act on the code and show the message."""

from __future__ import annotations

from collections.abc import Mapping

from mesh.errors import FreecloudError, Kind


class S3Error(Exception):
    """A refusal that is sent as an `<Error>` document.

    Args:
        details: More elements of the document, such as `Key` or `BucketName`.
        headers: More headers of the response.
    """

    def __init__(
        self,
        status: int,
        code: str,
        message: str,
        details: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.message = message
        self.details = details or {}
        self.headers = headers or {}


_BY_CODE = {
    "bucket.missing": (404, "NoSuchBucket"),
    "bucket.not-empty": (409, "BucketNotEmpty"),
    "object.missing": (404, "NoSuchKey"),
    "version.missing": (404, "NoSuchVersion"),
    "precondition": (412, "PreconditionFailed"),
    "upload.missing": (404, "NoSuchUpload"),
    "upload.invalid-part": (400, "InvalidPart"),
    "upload.part-order": (400, "InvalidPartOrder"),
    "upload.part-too-small": (400, "EntityTooSmall"),
    "range": (416, "InvalidRange"),
    # Clients retry most 5xx responses, which cannot help with these.
    "limit.quota": (403, "QuotaExceeded"),
    "limit.objects": (403, "QuotaExceeded"),
    "limit.uploads": (403, "QuotaExceeded"),
    "limit.metadata": (400, "MetadataTooLarge"),
    "limit.room": (507, "InsufficientStorage"),
}

_BY_KIND = {
    Kind.USAGE: (400, "InvalidArgument"),
    Kind.MISSING: (404, "NoSuchKey"),
    Kind.REFUSED: (403, "AccessDenied"),
    Kind.UNAVAILABLE: (503, "ServiceUnavailable"),
    Kind.CONFLICT: (409, "OperationAborted"),
    Kind.EXHAUSTED: (503, "SlowDown"),
    Kind.FAILED: (500, "InternalError"),
}


def s3_error(error: S3Error | FreecloudError) -> S3Error:
    """Translate an error of the file store to the status and code that S3 clients expect."""
    if isinstance(error, S3Error):
        return error
    status, code = _BY_CODE.get(error.stable_code) or _BY_KIND[error.kind]
    return S3Error(status, code, str(error))


def not_implemented(what: str) -> S3Error:
    """Return the error for a feature of S3 that this server lacks; `what` starts the sentence."""
    return S3Error(501, "NotImplemented", f"{what} is not supported.")


def access_denied(why: str) -> S3Error:
    return S3Error(403, "AccessDenied", f"Access denied: {why}.")


def invalid_argument(message: str) -> S3Error:
    return S3Error(400, "InvalidArgument", message)
