"""`/v1/audit`: lists the entries of the audit log."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import get_args

import trio

from daemon.api.operations import Call, Operation
from daemon.documents.audit import AuditEntries, AuditKind
from daemon.web.validation import schema
from mesh.errors import FailedError, UsageError

QUERY = schema((), since="string", before="string", kind="string", who="string", search="string", limit="integer")
LIMIT, LIMIT_MAX = 100, 1_000


async def list_entries(call: Call) -> AuditEntries:
    from daemon.audit.search import ID_DIGITS, Filter, search

    log, before, limit = call.services.audit, call.query("before"), call.query("limit") or str(LIMIT)
    if not re.fullmatch("[0-9]{1,4}", limit) or not 1 <= int(limit) <= LIMIT_MAX:
        raise UsageError(f"parameter 'limit' must be from 1 to {LIMIT_MAX}")
    if before and not re.fullmatch(f"[0-9a-f]{{{ID_DIGITS}}}", before):
        raise UsageError("parameter 'before' must be the id of an entry")
    kinds = frozenset(filter(None, call.query("kind").split(",")))
    if unknown := kinds.difference(get_args(AuditKind)):
        raise UsageError(f"unknown kind {min(unknown)[:40]!r}", why=f"valid kinds: {', '.join(get_args(AuditKind))}")
    wanted = Filter(_since_ms(call.query("since")), before, kinds, call.query("who"), (*call.query("search").split(),))
    await log.flush()
    try:
        entries, damaged = await trio.to_thread.run_sync(search, log.segments, wanted, int(limit) + 1)
    except OSError as error:
        raise FailedError("cannot read the audit log", why=error.strerror or "", hint="ask another node") from error
    warnings = log.warnings()
    if damaged:
        warnings.append(f"skipped {damaged} damaged lines in this node's copy of the audit log; ask another node")
    page = entries[: int(limit)]
    return {"entries": page, "next": page[-1]["id"] if len(entries) > len(page) else None, "warnings": warnings}


def _since_ms(text: str) -> int:
    from daemon.base.moments import parse_moment, resolve

    return max(0, int(resolve(parse_moment(text), datetime.now(UTC)).timestamp() * 1000)) if text else 0


OPERATIONS = (
    Operation("GET", "/v1/audit", "admin", "List the audit log, newest first", list_entries, AuditEntries, query=QUERY),
)
