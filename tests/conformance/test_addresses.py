"""inet and cidr are read, written and reckoned with as a real PostgreSQL does."""

from __future__ import annotations

from random import Random

import psycopg

from query import types
from query.context.settings import DEFAULT_SETTINGS
from query.errors import SqlError
from query.functions.all import find
from query.types import Value
from query.values.codecs import codec_of
from tests.postgres import Postgres

SIX = (
    *("::", "::1", "fe80::1", "2001:db8::ff00:42:8329", "::ffff:1.2.3.4", "::1.2.3.4", "::ffff:0:1"),
    *("1:2:3:4:5:6:7:8", "0:0:1:0:0:0:1:0", "1:0:0:2::", "::5:6", "g::", "1::2::3", "::ffff"),
    *("::1:0:0", "1:2:3:4:5:6:7::", "FE80::A", "0001::", "1:0:2:3:4:5:6:7"),
)

BYTES = (0, 1, 7, 10, 127, 168, 192, 224, 240, 255, 256)

MASKS = ("", "", "/0", "/1", "/8", "/12", "/24", "/31", "/32", "/33", "/64", "/127", "/128", "/129", "/", "/x")

FUNCTIONS = {
    "host($1)": "network_host",
    "abbrev($1)": "inet_abbrev",
    "broadcast($1)": "network_broadcast",
    "network($1)": "network_network",
    "netmask($1)": "network_netmask",
    "hostmask($1)": "network_hostmask",
    "masklen($1)": "network_masklen",
    "$1 << $2": "network_sub",
    "$1 <<= $2": "network_subeq",
    "$1 >> $2": "network_sup",
    "$1 >>= $2": "network_supeq",
    "$1 && $2": "network_overlap",
    "~ $1": "inetnot",
    "$1 & $2": "inetand",
    "$1 | $2": "inetor",
    "$1 - $2": "inetmi",
}


def texts(random: Random, count: int) -> list[str]:
    """Addresses as people write them, some of them wrong."""
    found = []
    for _ in range(count):
        four = ".".join(str(random.choice(BYTES)) for _ in range(random.choice((1, 2, 3, 4, 4, 4, 4, 5))))
        found.append(random.choice((four, random.choice(SIX))) + random.choice(MASKS))
    return found


def test_addresses_are_read_and_written_as_postgresql_does(postgres: Postgres) -> None:
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        for text in texts(Random(67), 1000):
            for name, type_ in (("inet", types.INET), ("cidr", types.CIDR)):
                codec = codec_of(type_)
                wanted: object
                try:
                    wanted = connection.execute(f"select '{text}'::{name}::text, {name}_send('{text}')").fetchone()
                except psycopg.Error as error:
                    wanted = error.sqlstate, error.diag.message_primary, error.diag.message_detail or ""
                try:
                    value = codec.read_text(text, -1, DEFAULT_SETTINGS)
                    found = as_text(value, "network_show"), codec.write_binary(value, -1)
                    assert codec.read_binary(found[1], -1) == value
                    assert codec.read_text(codec.write_text(value, -1, DEFAULT_SETTINGS), -1, DEFAULT_SETTINGS) == value
                except SqlError as error:
                    found = error.sqlstate, error.what, error.detail
                assert found == wanted, (name, text)


def as_text(value: Value, name: str) -> str:
    function = find(name)
    assert function is not None and hasattr(function, "call"), name
    return str(function.call(value))


def test_functions_of_addresses_and_their_order_are_postgresqls(postgres: Postgres) -> None:
    random = Random(68)
    codec = codec_of(types.INET)
    known: list[tuple[str, Value]] = []
    for text in texts(random, 400):
        try:
            known.append((text, codec.read_text(text, -1, DEFAULT_SETTINGS)))
        except SqlError:
            continue
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        for _ in range(60):
            (one, first), (other, second) = random.choices(known, k=2)
            given = {"$1": f"inet '{one}'", "$2": f"inet '{other}'"}
            for text, name in {**FUNCTIONS, "$1 < $2": "<", "$1 = $2": "="}.items():
                query = f"select ({text.replace('$1', given['$1']).replace('$2', given['$2'])})::text"
                try:
                    row = connection.execute(query).fetchone()
                    wanted: object = row and row[0]
                except psycopg.Error as error:
                    wanted = error.sqlstate, error.diag.message_primary
                assert called(name, "$2" in text, first, second, wanted) == wanted, query


def called(name: str, both: bool, first: Value, second: Value, wanted: object) -> object:
    """What ours gives, as the text that PostgreSQL has for it."""
    if name in ("<", "="):
        assert isinstance(first, bytes) and isinstance(second, bytes)
        return str(first < second if name == "<" else first == second).lower()
    function = find(name)
    assert function is not None and hasattr(function, "call"), name
    try:
        found = function.call(first, second) if both else function.call(first)
    except SqlError as error:
        return error.sqlstate, error.what
    if isinstance(found, bytes):
        return as_text(found, "network_show")
    return str(bool(found)).lower() if wanted in ("true", "false") else str(found)
