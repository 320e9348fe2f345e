"""What the API answers when it does not do what it was asked."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

Kind = Literal["usage", "missing", "refused", "unavailable", "conflict", "exhausted", "failed"]


class Problem(TypedDict):
    """An error (RFC 9457); docs/reference/errors.md lists codes and kinds."""

    type: str  # a URI of the code
    title: str  # what failed
    status: int  # the HTTP status
    code: str  # what a program looks at; a stable word
    kind: NotRequired[Kind]  # what can be done about it; missing if the request could not be read
    detail: NotRequired[str]  # why
    hint: NotRequired[str]  # what to do next
    line: NotRequired[int]  # of a mistake in a manifest, from 1
    column: NotRequired[int]  # of a mistake in a manifest, from 1
    position: NotRequired[int]  # of a mistake in a statement of SQL: its first character, from 1


class BrokenOff(TypedDict):
    """The last line of a streamed answer that failed after it had begun."""

    problem: Problem  # what failed
