"""The entries of the audit log."""

from __future__ import annotations

from typing import Literal, TypedDict

AuditKind = Literal["change", "sign-in", "terminal", "data"]
AuditOutcome = Literal["ok", "failed", "refused", "started", "unknown"]


class AuditEntry(TypedDict):
    """A change through the API, a sign-in or a terminal."""

    id: str  # Unique, and sorts by time
    at: str  # When the request began, by its node's clock (ISO 8601, UTC)
    node: str  # Name of the node that received the request
    who: str  # The caller, such as `token 'ci'` or `the local owner`
    user: str | None  # The caller's account; null if it has none
    token_id: str | None  # Id of the caller's token or sign-in; null if it has none
    address: str  # The client's IP address, or `local socket`; empty if the entry counts several
    kind: AuditKind  # data: a write of files or rows, a query, or a connection of `freecloud proxy`
    action: str  # Method and route, such as `DELETE /v1/apps/{name}`
    summary: str  # The action in words
    target: str  # The object, such as an app's name; may be empty
    details: dict[str, str]  # Such as `statement`, the kinds of SQL statements; never a secret or a row
    outcome: AuditOutcome  # started: it still runs, or its node failed; unknown: it may have had an effect
    code: str | None  # The error's code; null if there was no error
    count: int  # Number of requests that the entry stands for


class AuditEntries(TypedDict):
    """A page of the audit log."""

    entries: list[AuditEntry]  # Newest first
    next: str | None  # Send it as `before` to get older entries; null if there are none
    warnings: list[str]  # Why entries may be missing, one sentence each
