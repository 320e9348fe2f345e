"""What a definition is planned with, and what it comes to."""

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
    """The session's `freecloud.default_sharding`, `default_shard_step` and `default_shard_map`."""

    strategy: str = "off"
    step: int = DEFAULT_STEP
    directory: str = ""


@dataclass(frozen=True, slots=True)
class Context:
    """Who defines something, and where.

    Args:
        database: Its number.
        role: Who is asked for: CURRENT_USER.
        new_number: Gives the numbers of new objects; a number that isn't used is lost, and nobody minds.
        make_verifier: Turns a password into what the catalog keeps of it (SCRAM-SHA-256).
        session_role: SESSION_USER, where it is another one.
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
    """To be executed with the new definitions: it gives the rows of a table the values of a column."""

    table: int
    statement: Update | Insert


@dataclass(frozen=True, slots=True)
class Convert:
    """Columns get other types: values are computed from rows of the old definition, and written as the new one says.

    `statement` is an UPDATE of all rows. Its values are bound, and read, in the catalog as it was before the changes.
    """

    table: int
    statement: Update


@dataclass(frozen=True, slots=True)
class Verify:
    """A query with the new definitions, which must have no row; else `refusal` is raised.

    Where there is a `wrong`, the refusal's detail names the key, the row's values of it, and what is wrong with them.
    """

    query: Query
    refusal: SqlError
    key: str = ""
    wrong: str = ""
    is_early: bool = False  # it runs with the old definitions, before the other steps


@dataclass(frozen=True, slots=True)
class Populate:
    """An empty materialized view gets the rows of its query."""

    table: int


Step = Populate | Fill | Convert | Verify


@dataclass(frozen=True, slots=True)
class Planned:
    """What a definition comes to; the session's catalog has the changes before the first of the steps.

    Args:
        tag: For the client; that of CREATE TABLE AS is the one of its INSERT, as "SELECT 5".
        steps: In this order.
        emptied: Tables that lose all of their rows.
        restarted: Sequences, and the value that comes next.
        temporary: The changes are the session's own, and nobody else's: they are never committed.
        on_commit: Of a temporary table: "delete rows" or "drop".
    """

    changes: tuple[Change, ...]
    tag: str
    steps: tuple[Step, ...] = ()
    notices: tuple[Notice, ...] = ()
    emptied: tuple[int, ...] = ()
    restarted: tuple[tuple[int, int], ...] = ()
    temporary: bool = False
    on_commit: str = ""
