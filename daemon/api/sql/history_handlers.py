"""The handlers of the routes in `daemon.api.sql.history`."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.sql.history import RESTORE, SAVE
from daemon.base.children import Message
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.sql_history import (
    HistoryPoint,
    HistoryPoints,
    HistoryRestoreStep,
    HistoryTable,
    HistoryTables,
    RestoredTables,
    SavedPoint,
)
from daemon.sql.history import EMPTY_POINT
from daemon.sql.history.chunks import ChunkReader
from daemon.sql.history.manifest import read_manifest, tables_of
from daemon.sql.history.points import Point
from daemon.sql.history.statements import split_name, unquoted
from daemon.sql.sql_access import OWNER
from daemon.web.answers import Emit, Lines
from mesh.errors import MissingError, UsageError

TEXT_CHARS_MAX = 200


async def list_points(call: Call) -> HistoryPoints:
    history = call.services.sql_history
    points = (await history.operations.store.index()).points
    return {"points": [_point(each) for each in reversed(points)], "problem": history.problem() or None}


def _point(point: Point) -> HistoryPoint:
    return {
        "id": point.id,
        "at": when(point.at_ms),
        "reason": point.reason,
        "tables": point.tables,
        "size_bytes": point.size_bytes,
        "added_bytes": point.added_bytes,
    }


async def save_point(call: Call) -> SavedPoint:
    wanted, history = await json_of(call, SAVE, exact=True), call.services.sql_history
    _check_texts(wanted, "reason", "database")
    reason = wanted.get("reason") or "on request"
    if wanted.get("best_effort"):
        point_id, warning = await history.save_before(reason, wanted.get("database") or OWNER)
    else:
        point_id, warning = await history.take_point(reason), ""
    return {"id": None if point_id in ("", EMPTY_POINT) else point_id, "warning": warning or None}


async def list_tables(call: Call) -> HistoryTables:
    services, point_id = call.services, call.query("point")
    history = services.sql_history.operations
    points = (await history.find(point_id),) if point_id else (await history.store.index()).points
    if not points:
        return {"tables": []}
    await services.ledger.read_barrier(deadline=change_deadline(services))
    present = await services.instances.relation_names()
    return {"tables": await history.store.read(lambda reader: _tables(reader, points, present))}


def _tables(reader: ChunkReader, points: Iterable[Point], present: set[tuple[str, ...]]) -> list[HistoryTable]:
    found: dict[tuple[str, str], HistoryTable] = {}
    roots: set[str] = set()
    for point in reversed(list(points)):
        if point.root in roots:
            continue
        roots.add(point.root)
        for (database, table), record in tables_of(read_manifest(reader, point.root)).items():
            if (database, table) not in found:
                found[database, table] = {
                    "database": database,
                    "table": table,
                    "point": point.id,
                    "at": when(point.at_ms),
                    "rows": record.header["rows"],
                    "size_bytes": record.header["size_bytes"],
                    "dropped": (database, *map(unquoted, split_name(table))) not in present,
                }
    return [found[key] for key in sorted(found)]


async def restore_table(call: Call) -> Lines[HistoryRestoreStep]:
    body, history = await json_of(call, RESTORE, exact=True), call.services.sql_history.operations
    _check_texts(body, "table", "database", "point", "name")
    wanted = {"database": body.get("database") or OWNER, "table": body["table"], "name": body.get("name") or ""}
    chosen = [await history.find(body["point"])] if body.get("point") else []

    async def restore(emit: Emit[HistoryRestoreStep]) -> None:
        async def tell(message: Message) -> None:
            await emit({"progress": message.get("progress"), "warning": message.get("warning"), "restored": None})

        if not chosen:
            await history.wait_for_saves(lambda text: tell({"progress": text}))
        if not (points := chosen or (await history.store.index()).points):
            raise MissingError(f"cannot restore {body['table']}", why="the SQL history has no points yet")
        result = await history.restore_table(points, wanted, tell)
        restored: RestoredTables = {
            "point": result["point"],
            "at": next(when(point.at_ms) for point in points if point.id == result["point"]),
            "tables": result["tables"],
            "rows": result["rows"],
            "copy_of": result["copy_of"],
        }
        await emit({"progress": None, "warning": None, "restored": restored})

    return Lines(restore)


def _check_texts(body: dict[str, str], *names: str) -> None:
    for name in names:
        text = body.get(name) or ""
        if len(text) > TEXT_CHARS_MAX or "\0" in text:
            raise UsageError(f"field {name!r} must have at most {TEXT_CHARS_MAX} characters, and no NUL")
