"""psycopg 3: values of all types both ways, COPY, cursors, pipelines, transactions; prints what comes back."""

from __future__ import annotations

import datetime
import ipaddress
import os
import uuid
from collections.abc import Callable
from decimal import Decimal

import psycopg
from psycopg.types.json import Json, Jsonb
from psycopg.types.numeric import Float4, Int4, Oid

DAY = datetime.date(2020, 1, 2)
MOMENT = datetime.datetime(2020, 1, 2, 3, 4, 5, 6)
ADDRESS = ipaddress.ip_interface("10.0.0.1/8")

VALUES = (
    *(True, 1, 2**40, 10**30, 1.5, float("nan"), float("inf"), Decimal("3.10"), Decimal("NaN"), "tëxt", b"\0\1", None),
    *(
        DAY,
        MOMENT,
        MOMENT.time(),
        MOMENT.replace(tzinfo=datetime.UTC),
        datetime.time(3, 4, tzinfo=datetime.timezone(datetime.timedelta(hours=2))),
        Float4(1.1),
        Int4(2**31 - 1),
        Oid(2**32 - 1),
        datetime.timedelta(days=3, seconds=5),
        uuid.UUID(int=7),
        Jsonb({"a": [1]}),
        Json([1]),
    ),
    *([1, None, 3], ["x", 'y,"z'], [[1, 2], [3, 4]], [1.5], [Decimal("1.1")], [DAY], [uuid.UUID(int=1)], [], (1, "a")),
    *(ADDRESS, ADDRESS.ip, ADDRESS.network, [ipaddress.ip_address("::1")]),
)

COLUMNS = ("int4", "text", "inet", "jsonb", "numeric", "int4[]")


def say(what: str, act: Callable[[], object]) -> None:
    try:
        print(what, repr(act()))
    except psycopg.Error as error:
        print(what, error.sqlstate, error.diag.message_primary)


def main(connection: psycopg.Connection) -> None:
    def value(given: object, place: str, *, binary: bool) -> object:
        cursor = connection.cursor(binary=binary).execute(f"select {place}", [given])
        return cursor.fetchone(), cursor.description and cursor.description[0].type_code

    for given in VALUES:
        for place in ("%s", "%b", "%t"):
            for binary in (False, True):
                say(f"{given!r} {place} {binary}", lambda: value(given, place, binary=binary))  # noqa: B023, called now

    connection.execute("create temp table talk (id int primary key, t text, ip inet, j jsonb, n numeric, a int[])")

    def copied() -> object:
        with connection.cursor().copy("copy talk from stdin (format binary)") as copy:
            copy.set_types(COLUMNS)
            for number in range(5):
                copy.write_row((number, "x", ADDRESS.ip, Jsonb([number]), Decimal(number) / 4, [number]))
        with connection.cursor().copy("copy (select * from talk order by id) to stdout (format binary)") as copy:
            copy.set_types(COLUMNS)
            return list(copy.rows())

    def scrolled() -> object:
        with connection.transaction(), connection.cursor("named", scrollable=True) as cursor:
            cursor.execute("select id from talk where id >= %s order by id", [1])
            first = cursor.fetchmany(2)
            cursor.scroll(0, "absolute")
            return first, cursor.fetchall()

    def piped() -> object:
        with connection.pipeline():
            cursors = [connection.execute("select %s::int", [number]) for number in range(5)]
        return [cursor.fetchone() for cursor in cursors]

    def nested() -> object:
        with connection.transaction():
            try:
                with connection.transaction():
                    connection.execute("select 1/0")
            except psycopg.errors.DivisionByZero:
                pass
            return connection.execute("select 1").fetchone()

    for act in (copied, scrolled, piped, nested):
        say(act.__name__, act)
    say("unique", lambda: connection.execute("insert into talk (id) values (1)"))
    say("client's", lambda: psycopg.ClientCursor(connection).execute("select %s, %s", [1, "a'b"]).fetchall())
    say("stream", lambda: list(connection.cursor().stream("select generate_series(1, %s)", [5])))


if __name__ == "__main__":
    with psycopg.connect(os.environ["CONNINFO"], autocommit=True) as connected:
        main(connected)
