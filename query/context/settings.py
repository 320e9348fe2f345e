"""The session settings that affect value conversions and SQL functions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field

from mesh.dataclass import dataclass
from query.context.function_context import FunctionContext, ObjectNames
from query.types import Value


@dataclass(frozen=True, slots=True)
class Settings:
    """The session settings that affect how values are parsed and printed, such as TimeZone and DateStyle.

    The defaults are those of PostgreSQL's `initdb` with the C locale.
    """

    time_zone: str = "UTC"
    date_style: str = "ISO"  # ISO, SQL, Postgres or German
    date_order: str = "MDY"  # or DMY, YMD: the second half of DateStyle
    interval_style: str = "postgres"  # postgres_verbose, sql_standard, iso_8601
    extra_float_digits: int = 1
    bytea_output: str = "hex"  # or escape
    objects: ObjectNames | None = field(default=None, compare=False, repr=False)
    """For the reg… types, which are numbers of objects and look like their names; None: they look like numbers."""
    now_us: int = 0  # what `now` means in a text: when the transaction began, as a stored timestamptz; 0: the time now

    def within(self, transaction_us: int) -> Settings:
        """The same for a transaction that began then; `dataclasses.replace` takes five times as long."""
        style, order, interval = self.date_style, self.date_order, self.interval_style
        digits, output, objects = self.extra_float_digits, self.bytea_output, self.objects
        return Settings(self.time_zone, style, order, interval, digits, output, objects, transaction_us)


DEFAULT_SETTINGS = Settings()


@dataclass(frozen=True, slots=True)
class StatementContext:
    """The context that SQL functions get from the calling statement: settings, timestamps, user and database."""

    settings: Settings = DEFAULT_SETTINGS
    transaction_us: int = 0  # when it began, as a stored timestamptz: now()
    statement_us: int = 0
    user: str = ""
    database: str = ""
    search_path: tuple[str, ...] = ("public",)
    random: object = None  # of random.Random; a test gives its own
    session: FunctionContext | None = None  # for functions that speak of the catalog, of parameters, of sequences
    clock: Callable[[], int] | None = None  # the time now, as a stored timestamptz, for those who ask several times
    aside: dict[int, Value] = field(default_factory=dict, compare=False)  # see `query.bound.volatile`
