"""The errors of the SDK. Each has the API's stable `code`, and says what failed, why, and what to do."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from freecloud.documents.apps import DeployLine


class FreecloudError(Exception):
    """The base class of all errors of the SDK.

    Attributes:
        what: What failed.
        cause: Why it failed; empty if that is unknown.
        hint: What to do next; may be empty.
        code: The stable code, such as `bucket.missing`.
        status: The HTTP status; None if the error did not come from a node.
        problem: The node's problem document, with fields such as `line`, `column` and `position`.
    """

    code = "error"

    def __init__(self, what: str, *, why: str = "", hint: str = "", code: str | None = None) -> None:
        super().__init__(what)
        self.what, self.cause, self.hint = what, why, hint
        self.code = code or type(self).code
        self.status: int | None = None
        self.problem: Mapping[str, Any] = {}

    def __str__(self) -> str:
        place = f"line {self.problem['line']}, column {self.problem.get('column')}: " if "line" in self.problem else ""
        return place + self.what + (f": {self.cause}" if self.cause else "") + (f" ({self.hint})" if self.hint else "")


class UsageError(FreecloudError):
    """The input is invalid."""

    code = "usage"


class MissingError(FreecloudError):
    """The object does not exist."""

    code = "not-found"


class RefusedError(FreecloudError):
    """The request is not allowed."""

    code = "refused"


class TokenError(RefusedError):
    """The API token is missing, malformed, wrong, expired or revoked."""

    code = "token"


class PinError(RefusedError):
    """A node's certificate is neither pinned by the token nor proven to be of its mesh. The token was not sent."""

    code = "pin"


class ConflictError(FreecloudError):
    """The object exists already, or was changed concurrently."""

    code = "conflict"


class LimitError(FreecloudError):
    """A limit was reached."""

    code = "limit"


class UnavailableError(FreecloudError):
    """A temporary failure."""

    code = "unavailable"


class UnreachableError(UnavailableError):
    """No node could be reached. Nothing was changed."""

    code = "unreachable"


class OutcomeUnknownError(FreecloudError):
    """A write may have taken effect. It was not repeated."""

    code = "outcome-unknown"


class StreamCutError(FreecloudError):
    """A response ended before it was complete."""

    code = "stream.cut"


class WriteCutError(OutcomeUnknownError, StreamCutError):
    """The response to a write ended before it was complete."""


class FailedError(FreecloudError):
    """The operation was attempted and failed."""

    code = "failed"


class ProtocolError(FailedError):
    """The response is not one of the API's."""

    code = "protocol"


class DeployError(FailedError):
    """A release did not become healthy.

    Attributes:
        log: The last lines of the release's log, or else of its build.
        result: The last line of the progress, with `app`, `release` and `outcome`.
    """

    code = "deploy.failed"
    log: list[str]
    result: DeployLine

    def __str__(self) -> str:
        return "\n  | ".join([super().__str__(), *self.log[-20:]])


class SqlError(FreecloudError):
    """A statement failed."""

    @property
    def sqlstate(self) -> str:
        return self.code.removeprefix("sql.")

    @property
    def position(self) -> int | None:
        """The character of the statement at which the error lies, counted from 1."""
        return self.problem.get("position")


class SqlOutcomeUnknownError(OutcomeUnknownError, SqlError):
    """The database lost its session, and the statement may have been committed."""


_BY_CODE: dict[str, type[FreecloudError]] = {
    "token": TokenError,
    "outcome-unknown": OutcomeUnknownError,
    **dict.fromkeys(("sql.57P01", "sql.08006", "sql.08007"), SqlOutcomeUnknownError),
}
_BY_KIND: dict[str, type[FreecloudError]] = {
    "usage": UsageError,
    "missing": MissingError,
    "refused": RefusedError,
    "unavailable": UnavailableError,
    "conflict": ConflictError,
    "exhausted": LimitError,
}


def from_problem(problem: Mapping[str, Any]) -> FreecloudError:
    """Build the error that a problem document (RFC 9457) describes."""
    code = str(problem.get("code", "failed"))
    general = SqlError if code.startswith("sql.") else _BY_KIND.get(str(problem.get("kind")), FailedError)
    what, why, hint = (str(problem.get(key) or "") for key in ("title", "detail", "hint"))
    error = _BY_CODE.get(code, general)(what or "the request failed", why=why, hint=hint, code=code)
    error.status, error.problem = problem.get("status"), problem
    return error
