"""Decides which requests the audit log records, and follows them to their outcome.

Every operation whose method is not GET is recorded, unless `UNCHANGING` lists it. A new route needs nothing more.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from types import TracebackType
from typing import Any

import trio

from daemon.api.operations import AUDIT, NO, Call, Operation
from daemon.audit import entries
from daemon.audit.entries import Entry
from daemon.audit.service import AuditLog
from daemon.base.clock import wall_ms
from daemon.documents.audit import AuditKind
from daemon.web.answers import Content, Emit, Lines
from daemon.web.auth import VISITOR, Principal
from mesh.errors import FreecloudError
from mesh.http.asgi import Scope
from mesh.http.messages import PeerGone

UNCHANGING = frozenset(
    {
        "POST /v1/apps/check",
        "POST /v1/apps/detect",
        "POST /v1/apps/plan",
        "POST /v1/apps/{name}/clone/plan",
        "POST /v1/apps/{name}/rename/plan",
        "POST /v1/apps/{name}/settings/plan",
        "POST /v1/catalog/check",
        "POST /v1/imports/check",
        "POST /v1/installations/{name}/update/plan",
        "POST /v1/projects/plan",
        "POST /v1/sign-in/nonce",
        "POST /v1/sign-in/renew",  # an open page repeats it; the sign-in itself is recorded
    }
)
"""The operations that use POST only because they have a body."""

BULK = re.compile(
    r"(PUT|PATCH|DELETE) /v1/buckets/\{bucket\}/|\w+ /v1/(versions|renames|uploads|shares|backup/(files|blobs|state))\b"
    r"|POST /v1/(db/query|cdn/\{bucket\}/purge)$|GET /v1/apps/\{name\}/proxy$"
)
"""The actions of the kind `data`, which programs repeat all day."""

FILES = re.compile(r"\w+ /v1/(buckets|versions|old-copies|renames|uploads|shares)\b")
SIGN_IN = ("POST /v1/sign-in", "POST /v1/sign-out", "DELETE /v1/session")
WEBHOOK = "POST /v1/hooks/"
SUMMARIES = {"POST /v1/sign-in/browser": "Sign a browser in with a name and a password"}
SESSIONS = {"exec": "Open a terminal in a replica", "proxy": "Connect to an app's port"}


def is_audited(operation: Operation[Any]) -> bool:
    return operation.method != "GET" and f"{operation.method} {operation.template}" not in UNCHANGING


def _part_of(principal: Principal, kind: AuditKind) -> str:
    if principal is VISITOR:
        return entries.ANONYMOUS
    if kind == "data":
        return entries.DATA
    return entries.ADMINS if "admin" in principal.scopes else entries.OTHERS


def name_caller(call: Call, principal: Principal) -> None:
    """Record a request without a token as that of the caller that it has proved to be."""
    if (entry := call.audit) is not None:
        entry.part = _part_of(principal, entry.kind)
        entry.who, entry.user, entry.token_id = principal.full_name, principal.user, principal.token_id


@lru_cache(maxsize=512)
def _describe(action: str, summary: str) -> tuple[AuditKind, str, bool]:
    """Return an action's kind, its summary without the remarks for API users, and whether it is about files."""
    kind: AuditKind = "data" if BULK.match(action) else "sign-in" if action.startswith(SIGN_IN) else "change"
    short = SUMMARIES.get(action) or re.split(r",? and stream|, (?:and get|which) |[.;] ", summary)[0]
    return "terminal" if action.endswith("/exec") else kind, short, bool(FILES.match(action))


class Recording:
    """A context manager that records one request when it ends. The entry is in the scope, for `Call.audit`."""

    def __init__(self, log: AuditLog | None, scope: Scope, principal: Principal, action: str, summary: str) -> None:
        kind, summary, names_files = _describe(action, summary)
        part = _part_of(principal, kind)
        is_local = "freecloud.peer" in scope.get("extensions", ())
        address = "local socket" if is_local else (scope.get("client") or ("",))[0]
        self._log = log
        self._is_complete = True
        self.entry = scope[AUDIT] = Entry(
            wall_ms(), part, kind, principal.full_name, principal.user, principal.token_id, address, action, summary
        )
        self.entry.names_files = names_files

    @classmethod
    def of_operation(
        cls, log: AuditLog | None, scope: Scope, principal: Principal, operation: Operation[Any]
    ) -> Recording:
        recording = cls(log, scope, principal, f"{operation.method} {operation.template}", operation.summary)
        if principal is not VISITOR:  # a stranger does not get to write text into the log
            recording.name_target(scope["path_params"])
            if operation.scope == "data" and recording.entry.kind != "data":
                recording.entry.part = entries.SCHEMA
        return recording

    @classmethod
    def of_session(cls, log: AuditLog | None, scope: Scope, principal: Principal, app: str, kind: str) -> Recording:
        recording = cls(log, scope, principal, f"GET /v1/apps/{{name}}/{kind}", SESSIONS[kind])
        if principal is not VISITOR:
            recording.entry.target = app
        return recording

    def name_target(self, parameters: Mapping[str, str]) -> None:
        # What follows an equals sign in a name is a secret's value, sent by mistake.
        names = (value if name == "key" else value.partition("=")[0] for name, value in parameters.items())
        self.entry.target = "/".join(names)

    def note_query(self, query: Mapping[str, str]) -> None:
        self.entry.note_request({name: value for name, value in query.items() if value and value not in NO})

    def follow(self, answer: Any, parameters: Mapping[str, str]) -> None:
        """Take note of a handler's answer. A stream is complete only once it has produced its last line."""
        if isinstance(answer, Lines):
            self._follow_lines(answer)
        elif not isinstance(answer, Content):
            if self.entry.part == entries.ANONYMOUS:
                self._identify(answer, parameters)
            elif self.entry.kind != "data":
                self.entry.note_answer(answer)
            self.entry.end("ok")

    def _follow_lines(self, answer: Lines[Any]) -> None:
        produce, entry, self._is_complete = answer.produce, self.entry, False

        async def produce_and_note(emit: Emit[Any]) -> None:
            async def note(line: Any) -> None:
                entry.note_answer(line)
                await emit(line)

            await produce(emit if entry.kind == "data" else note)
            self._is_complete = True

        answer.produce = produce_and_note

    def _identify(self, answer: Mapping[str, Any], parameters: Mapping[str, str]) -> None:
        """Name the sender of a webhook, or a browser that has redeemed a link."""
        entry = self.entry
        if entry.action.startswith(WEBHOOK):
            entry.part, entry.who = entries.OTHERS, "a signed webhook"
            self.name_target(parameters)
        elif (token := answer.get("sign_in")) is not None:
            entry.part = entries.ADMINS if "admin" in token["scopes"] else entries.OTHERS
            browser = Principal(f"browser {token['name']!r}", frozenset(), token["id"], user=token.get("user", ""))
            entry.who, entry.user, entry.token_id = browser.full_name, browser.user, browser.token_id
            entry.details["scopes"] = ", ".join(token["scopes"])

    def __enter__(self) -> Recording:
        if self._log is not None:
            self._log.begin(self.entry)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        if isinstance(error, FreecloudError):
            self.entry.fail(error)
        elif error is None and self._is_complete:
            self.entry.end("ok")
        elif error is None or isinstance(error, PeerGone | trio.Cancelled | BaseExceptionGroup):
            self.entry.end("unknown", "disconnected")
        else:
            self.entry.end("failed", "bug")
        if self._log is not None:
            self._log.finish(self.entry)
