"""The exception hierarchy, and its mapping to exit codes and HTTP statuses.

    FreecloudError            kind         has a code, and says what failed, why, and what to do
    ├── UsageError            usage        the input is invalid
    │   └── ManifestError                    in app.yaml, at a line and column
    ├── MissingError          missing      the object does not exist
    ├── RefusedError          refused      the request is valid but not allowed
    │   ├── InviteRefused                    the token is expired, used up, revoked, corrupt or for another mesh
    │   ├── FencedError                      this node's Raft state is not the one that the mesh has on record
    │   └── UpgradeNeeded                    the data comes from a newer version
    ├── UnavailableError      unavailable  a temporary failure
    │   ├── NoQuorumError                    a quorum of voters cannot be reached; nothing changed
    │   ├── UnreachableError                 the peer cannot be reached; nothing changed
    │   └── DeadlineError                    the caller's deadline has passed
    ├── OutcomeUnknown        unavailable  the request was sent and got no response, so it may have taken effect
    ├── ConflictError         conflict     the object has changed since the caller read it
    ├── ExhaustedError        exhausted    a limit was reached; the message names it
    └── FailedError           failed       the operation was attempted and failed
        ├── DiskError                        a durable write or read failed, and the process must exit
        ├── DamagedError                     stored data is corrupt
        └── ProtocolError                    the other side violated the protocol

An error is raised where its cause is known. The CLI and the API each translate it with one table. A function that
merely does not apply to its input returns a reason instead of raising.
"""

from __future__ import annotations

from enum import Enum
from typing import ClassVar

LIMIT = "limit"
"""The prefix of all error codes that report a reached limit."""


class Kind(Enum):
    """The category of an error, which alone determines the CLI's exit code and the API's HTTP status."""

    USAGE = "usage"
    MISSING = "missing"
    REFUSED = "refused"
    UNAVAILABLE = "unavailable"
    CONFLICT = "conflict"
    EXHAUSTED = "exhausted"
    FAILED = "failed"


EXIT_STATUS: dict[Kind, int] = {
    Kind.USAGE: 2,
    Kind.MISSING: 3,
    Kind.REFUSED: 4,
    Kind.UNAVAILABLE: 5,
    Kind.CONFLICT: 1,
    Kind.EXHAUSTED: 1,
    Kind.FAILED: 1,
}

HTTP_STATUS: dict[Kind, int] = {
    Kind.USAGE: 400,
    Kind.MISSING: 404,
    Kind.REFUSED: 403,
    Kind.UNAVAILABLE: 503,
    Kind.CONFLICT: 409,
    Kind.EXHAUSTED: 429,
    Kind.FAILED: 500,
}


class FreecloudError(Exception):
    """The base class of all errors that are shown to users.

    Args:
        what: What failed, as a short sentence without a full stop.
        why: The cause, if it is known.
        hint: What to do next, if there is something to do.
        code: A more specific stable code than the class's default.
    """

    code: ClassVar[str] = "error"
    kind: ClassVar[Kind] = Kind.FAILED

    def __init__(self, what: str, *, why: str = "", hint: str = "", code: str | None = None) -> None:
        super().__init__(what)
        self.what = what
        self.why = why
        self.hint = hint
        self.stable_code = code if code is not None else type(self).code

    def __str__(self) -> str:
        text = self.what
        if self.why:
            text += f": {self.why}"
        if self.hint:
            text += f" ({self.hint})"
        return text


class UsageError(FreecloudError):
    code = "usage"
    kind = Kind.USAGE


class ManifestError(UsageError):
    """An error in app.yaml, with its line and column (both counted from 1)."""

    code = "manifest.invalid"

    def __init__(self, what: str, *, line: int, column: int, why: str = "", hint: str = "") -> None:
        super().__init__(what, why=why, hint=hint)
        self.line = line
        self.column = column

    def __str__(self) -> str:
        return f"line {self.line}, column {self.column}: {super().__str__()}"


class MissingError(FreecloudError):
    code = "not-found"
    kind = Kind.MISSING


class RefusedError(FreecloudError):
    code = "refused"
    kind = Kind.REFUSED


class InviteRefused(RefusedError):
    """An invite token was rejected. `stable_code` gives the reason, such as `invite.expired` or `invite.used-up`."""

    code = "invite.refused"


class FencedError(RefusedError):
    code = "fenced"


class UpgradeNeeded(RefusedError):
    code = "upgrade-needed"


class UnavailableError(FreecloudError):
    code = "unavailable"
    kind = Kind.UNAVAILABLE


class NoQuorumError(UnavailableError):
    code = "no-quorum"


class UnreachableError(UnavailableError):
    code = "unreachable"


class DeadlineError(UnavailableError):
    code = "deadline"


class OutcomeUnknown(FreecloudError):
    """The request was sent but no response arrived, so it may or may not have taken effect."""

    code = "outcome-unknown"
    kind = Kind.UNAVAILABLE


class ConflictError(FreecloudError):
    code = "conflict"
    kind = Kind.CONFLICT


class ExhaustedError(FreecloudError):
    code = "limit"
    kind = Kind.EXHAUSTED


class FailedError(FreecloudError):
    code = "failed"
    kind = Kind.FAILED


class DiskError(FailedError):
    code = "disk.failed"


class DamagedError(FailedError):
    code = "damaged"


class ProtocolError(FailedError):
    code = "protocol"


def error_classes() -> tuple[type[FreecloudError], ...]:
    """Return all error classes of this module, base class first, to reconstruct remote errors and to test the docs.

    Subclasses in other modules are left out. A remote caller receives such an error as the nearest listed class, with
    the original error code.
    """
    found: list[type[FreecloudError]] = [FreecloudError]
    for parent in found:
        found.extend(cls for cls in parent.__subclasses__() if cls.__module__ == __name__)
    return tuple(found)


def rebuild(code: str, kind: Kind, what: str, why: str, hint: str) -> FreecloudError:
    """Reconstruct an error received from a peer or the daemon, using the class that best matches its code and kind."""
    for cls in error_classes():
        if cls.code == code and cls is not ManifestError:
            return cls(what, why=why, hint=hint)
    prefix = code.split(".", 1)[0]
    for cls in error_classes():
        if cls.kind is kind and cls.code.split(".", 1)[0] == prefix and cls is not ManifestError:
            return cls(what, why=why, hint=hint, code=code)
    for cls in error_classes()[1:]:
        if cls.kind is kind and cls is not ManifestError:
            return cls(what, why=why, hint=hint, code=code)
    return FailedError(what, why=why, hint=hint, code=code)
