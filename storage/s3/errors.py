"""The errors of the S3 API. Clients act on the code and show the message."""

from __future__ import annotations

from collections.abc import Mapping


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
