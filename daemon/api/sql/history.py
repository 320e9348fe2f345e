"""`/v1/db/history`: list and save points of the built-in databases, and restore tables from them.

Its handlers are loaded on first use.
"""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.sql_history import HistoryPoints, HistoryRestoreStep, HistoryTables, SavedPoint
from daemon.web.answers import LINES
from daemon.web.validation import schema

PATH = "/v1/db/history"

SAVE = schema(reason="string", database="string", best_effort="boolean")
SAVE["properties"]["database"]["description"] = "With `best_effort`, the database that is about to be changed"
SAVE["properties"]["best_effort"]["description"] = "Wait at most 10 s, and return a failure as a warning"

RESTORE = schema(("table",), table="string", database="string", point="string", name="string")
RESTORE["properties"]["table"]["description"] = "A table, or `SCHEMA.*` for all dropped objects of a schema"
RESTORE["properties"]["point"]["description"] = "By default the newest point in which the table is not as it is now"
RESTORE["properties"]["name"]["description"] = "Restore a copy with this name, even if the table was dropped"

_handler = partial(LazyHandler, "daemon.api.sql.history_handlers")

OPERATIONS = (
    Operation("GET", PATH, "data", "List the points of the SQL history", _handler("list_points"), HistoryPoints),
    Operation("POST", PATH, "data", "Save a point of the SQL history", _handler("save_point"), SavedPoint, SAVE),
    Operation(
        "GET",
        PATH + "/tables",
        "data",
        "List the tables of a point, or without `point` each table in the newest point that has it",
        _handler("list_tables"),
        HistoryTables,
        query=schema(point="string"),
    ),
    Operation(
        "POST",
        PATH + "/restore",
        "data",
        "Bring a dropped table back, or restore an earlier state of a table beside it",
        _handler("restore_table"),
        HistoryRestoreStep,
        RESTORE,
        LINES,
        is_job=True,
    ),
)
