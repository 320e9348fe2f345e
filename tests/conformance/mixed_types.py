"""Each pair of related types in each form of SQL that compares or merges values, here and in PostgreSQL.

`python -m tests.conformance.mixed_types` asks all of them, and prints what differs; the suite asks a part.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from random import Random

import psycopg
import trio

from tests.conformance.mirrored import Answer, answer_of
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import started

DAYS = ("2020-02-29", "2020-03-08", "2000-01-01", "infinity")
INSTANTS = (*DAYS, "2020-02-29 05:00", "2020-03-08 02:30", "2020-03-08 03:30", "2020-11-01 01:30-04")
WHOLE = ("1", "0", "16777217", "16777216")
LARGE = (*WHOLE, "9007199254740993", "9007199254740992")
BROKEN = (*LARGE, "0.1", "NaN")
WORDS = ("a", "a ", "", "ab")

FAMILIES: dict[str, dict[str, tuple[str, ...]]] = {
    "dates": {"date": DAYS, "timestamp": INSTANTS, "timestamptz": INSTANTS},
    "centuries": {"timestamp": ("9000-01-01", "9000-01-02 00:00:00.000001", "9000-01-02", "infinity", "-infinity")},
    "times": {
        "time": ("01:00", "24:00", "00:00"),
        "timetz": ("01:00", "01:00+00", "02:00+01"),
        "interval": ("01:00", "24:00", "1 day"),
    },
    "numbers": {
        "int2": ("1", "0", "-1"),
        "int4": WHOLE,
        "int8": LARGE,
        "float4": BROKEN,
        "float8": BROKEN,
        "numeric": (*BROKEN, "1.000", "0.104"),
        "numeric(18,2)": BROKEN,
        "numeric(17,0)": LARGE,
    },
    "texts": {"text": (*WORDS, "x" * 64), "varchar": WORDS, "char(3)": WORDS, "name": (*WORDS, "x" * 63)},
    "addresses": {"inet": ("10.0.0.0/8", "10.0.0.1/8", "10.0.0.1"), "cidr": ("10.0.0.0/8", "10.0.0.1")},
    "oids": {"oid": ("1", "4294967295"), "int": ("1", "-1"), "bigint": ("1", "4294967295")},
    "arrays": {"int4[]": ("{1}", "{1,NULL}"), "int8[]": ("{1}", "{}"), "numeric[]": ("{1.0}", "{1,NULL}")},
    "calendars": {"date[]": ("{2020-02-29}",), "timestamptz[]": ("{2020-02-29}", "{2020-02-29 05:00}")},
}
"""Types, and values that are equal to those of the others, or nearly."""

REFUSED = (
    "storing trailing spaces",
    "which references a char(n) column",
    "a foreign key between",
    "RANGE with an offset",
    "this WHERE clause in a partial unique index",
)
"""What may be refused by name."""

FORMS = [line for line in Path(__file__).with_suffix(".sql").read_text().splitlines() if line and line[:2] != "--"]


@dataclass(frozen=True, slots=True)
class Case:
    """Statements, of which the last one or the first that fails is compared; nothing of them stays."""

    text: str
    parameter: str


def _table(type_: str) -> str:
    return f'"of {type_}"'


def cases(family: str, share: float = 1) -> Iterator[Case]:
    """About this share of all, the same each time."""
    types, chance = FAMILIES[family], Random(6)
    for form, left, right in product(FORMS, types, types):
        one, other = chance.choice(types[left]), chance.choice(types[right])
        text = form.format(
            a=f"{_table(left)} a",
            b=f"{_table(right)} b",
            A=left,
            B=right,
            x=f"'{one}'::{left}",
            y=f"'{other}'::{right}",
            ys=", ".join(f"'{value}'::{right}" for value in types[right]),
            bare=other,
            word=f"'{other}'",
        )
        if chance.random() < share:
            yield Case(text, other)


def answers(conninfo: str, family: str, asked: Sequence[Case]) -> list[Answer]:
    """In a zone with summer time."""
    with psycopg.connect(conninfo, autocommit=True) as connection:
        connection.execute("create schema mixed; set search_path = mixed; set timezone = 'America/New_York'")
        connection.execute("set jit = off")
        for type_, values in FAMILIES[family].items():
            rows = ", ".join(f"({place}, '{value}', '{value}')" for place, value in enumerate(values, 1))
            table = _table(type_)
            connection.execute(f"create table {table} (id int, v {type_}, k {type_})".encode())
            connection.execute(f"create index on {table} (k)".encode())
            connection.execute(f"insert into {table} values (0, null, null), {rows}".encode())
        found = [_answer(connection.pgconn, case) for case in asked]
        connection.execute("drop schema mixed cascade")
    return found


def _answer(connection: psycopg.pq.abc.PGconn, case: Case) -> Answer:
    if "$1" in case.text:
        return answer_of(connection.exec_params(case.text.encode(), [case.parameter.encode()]))
    if case.text.startswith("select"):
        return answer_of(connection.exec_(case.text.encode()))
    found = answer_of(connection.exec_(f"begin; {case.text}".encode()))
    connection.exec_(b"rollback")
    return found


async def differences(judge: str, family: str, share: float = 1) -> list[str]:
    """A line for each answer that is not PostgreSQL's."""
    asked = list(cases(family, share))
    with tempfile.TemporaryDirectory(prefix="mixed-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            found = await trio.to_thread.run_sync(answers, conninfo, family, asked)
    return [
        f"{case.text} -- {cause}: {_only_in(ours, right)}, not {_only_in(right, ours)}"
        for case, ours, right in zip(asked, found, answers(judge, family, asked), strict=True)
        if (cause := ours.difference(right)) and not (ours.sqlstate == "0A000" and any(map(ours.error.count, REFUSED)))
    ]


def _only_in(answer: Answer, other: Answer) -> object:
    return [row for row in answer.rows if row not in other.rows][:2]


if __name__ == "__main__":
    with started() as server:
        wrong = [line for name in FAMILIES for line in trio.run(differences, server.conninfo(), name)]
    raise SystemExit("\n".join(wrong) or 0)
