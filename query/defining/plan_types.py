"""The input context and the result types of DDL planning."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field

from mesh.dataclass import dataclass
from query.backend import Notice
from query.catalog.definitions import Object, Role
from query.context.parameters import Parameters
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.parse.tree import Insert, Query, Update

Change = tuple[int, Object | None]
"""The object of this number has another definition now; None: it is gone."""


DEFAULT_STEP = 1000


@dataclass(frozen=True, slots=True)
class DefaultSharding:
    """The session's settings for sharding new tables that have no sharding options of their own.

    They are `freecloud.default_sharding`, `default_shard_step` and `default_shard_map`.
    """

    strategy: str = "off"
    step: int = DEFAULT_STEP
    directory: str = ""


@dataclass(frozen=True, slots=True)
class Context:
    """The session state with which a DDL statement is planned.

    Args:
        database: The oid of the current database.
        role: CURRENT_USER.
        new_number: Allocates an oid for a new object. Unused oids leave harmless gaps.
        make_verifier: Converts a password to the SCRAM-SHA-256 verifier that the catalog stores.
        session_role: SESSION_USER, if it differs from `role`.
    """

    database: int
    role: Role
    new_number: Callable[[], int]
    make_verifier: Callable[[str], str]
    search_path: tuple[str, ...] = ("public",)
    session_role: Role | None = None
    settings: Settings = DEFAULT_SETTINGS
    notices: list[Notice] = field(default_factory=list)
    """What there is to tell, also if the definition fails in the end."""
    sharding: DefaultSharding = DefaultSharding()
    parameters: Parameters = field(default_factory=lambda: Parameters({}, {}, {}, DEFAULT_SETTINGS))


@dataclass(frozen=True, slots=True)
class Fill:
    """A DDL step that backfills a column or fills a new table. It runs against the new catalog."""

    table: int
    statement: Update | Insert


@dataclass(frozen=True, slots=True)
class Convert:
    """A DDL step that converts a table's rows to new column types.

    `statement` is an UPDATE of all rows. Its values are bound and read with the old catalog, and written with the new
    table definition.
    """

    table: int
    statement: Update


@dataclass(frozen=True, slots=True)
class Verify:
    """A DDL step that validates existing rows: it queries for a violation, and raises `refusal` if it finds one.

    The query sees the new catalog unless `is_early` is set. `wrong` optionally describes the violation; the error's
    detail then shows it with the key and the offending row's values.
    """

    query: Query
    refusal: SqlError
    key: str = ""
    wrong: str = ""
    is_early: bool = False  # it runs with the old definitions, before the other steps


@dataclass(frozen=True, slots=True)
class Populate:
    """A DDL step that fills an empty materialized view from its query."""

    table: int


Step = Populate | Fill | Convert | Verify


@dataclass(frozen=True, slots=True)
class DdlPlan:
    """The plan of a DDL statement. The session applies `changes` to its catalog before it runs the steps.

    Args:
        tag: The command tag for the client. CREATE TABLE AS reports its inserted rows, as in "SELECT 5".
        steps: The work on rows, in execution order.
        emptied: The tables to truncate.
        restarted: The sequences to restart, each with its next value.
        temporary: Whether the changes are private to the session, and so are never committed.
        on_commit: A temporary table's ON COMMIT action: "delete rows" or "drop".
    """

    changes: tuple[Change, ...]
    tag: str
    steps: tuple[Step, ...] = ()
    notices: tuple[Notice, ...] = ()
    emptied: tuple[int, ...] = ()
    restarted: tuple[tuple[int, int], ...] = ()
    temporary: bool = False
    on_commit: str = ""
