"""Real data sets give the same answers in sharded tables as in whole ones, wherever the rows are stored."""

from __future__ import annotations

import gzip
import json
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg
import pytest
import trio

from query.pgwire.server import PgServer
from query.session.sessions import Sessions
from query.shards.snapshot import buffer_size
from query.store.maintenance import StoreMaintenance
from tests.conformance import data_sets
from tests.conformance.clients import suites
from tests.conformance.served_sessions import DATABASE, PORT, USER, Trusting
from tests.conformance.test_queries import TPCH_GENERATOR, outside
from tests.standalone_store import StandaloneStore

Client = psycopg.Connection[Any]
Answers = dict[str, list[Any]]

HOLDERS = 5


@dataclass
class DataSet:
    name: str
    load: Callable[[Client], None]
    keys: dict[str, str]  # by table; the others stay whole
    changes: list[str]
    whole: list[Answers] = field(default_factory=list)  # before and after the changes


def copy(client: Client, table: str, rows: bytes) -> None:
    with client.cursor().copy(f"COPY {table} FROM STDIN CSV HEADER".encode()) as stream:
        stream.write(rows)


def load_shop(client: Client) -> None:
    script = gzip.decompress((outside("relational") / "chinook/Chinook_PostgreSql.sql.gz").read_bytes()).decode()
    client.execute(data_sets.OF_ITS_OWN_DATABASE.sub("", script).encode())


def load_airport(client: Client) -> None:
    folder = outside("relational") / "nycflights"
    client.execute((folder / "schema.sql").read_bytes())
    for name in data_sets.AIRPORT:
        copy(client, name, gzip.decompress((folder / f"{name}.csv.gz").read_bytes()))


SHOP_TABLES = ("album", "artist", "customer", "employee", "genre", "invoice", "media_type", "playlist", "track")

SHOP = DataSet(
    "chinook",
    load_shop,
    {name: f"{name}_id" for name in SHOP_TABLES} | {"invoice_line": "invoice_id", "playlist_track": "track_id"},
    [
        "UPDATE track SET milliseconds = milliseconds + 7, unit_price = unit_price * 2 WHERE track_id % 5 = 0",
        "UPDATE invoice_line SET invoice_id = invoice_id % 100 + 1 WHERE invoice_line_id % 7 = 0",
        "DELETE FROM playlist_track WHERE track_id % 11 = 0",
        "INSERT INTO invoice_line SELECT 9000 + track_id, track_id, track_id, 0.99, 3 FROM track WHERE track_id < 90",
    ],
)

AIRPORT = DataSet(
    "nycflights",
    load_airport,
    {"flights": "flight", "weather": "day", "planes": "tailnum", "airports": "faa", "airlines": "carrier"},
    [
        "UPDATE flights SET dep_delay = dep_delay + 5, flight = flight + 1 WHERE flight_id % 9 = 0",
        "DELETE FROM flights WHERE flight_id % 13 = 0",
        "DELETE FROM weather WHERE hour = 3",
        "UPDATE planes SET seats = seats + 1 WHERE year % 2 = 0",
    ],
)

TEXT_KEYS = ("tailnum", "faa", "carrier")
TPCH_KEYS = ("r_regionkey", "n_nationkey", "p_partkey", "s_suppkey", "ps_partkey", "c_custkey", "o_orderkey")


@pytest.fixture(scope="module")
def tpch(tmp_path_factory: pytest.TempPathFactory) -> DataSet:
    schema, folder = outside("tpch") / "schema.sql", tmp_path_factory.mktemp("tpch")
    try:
        suites.install(folder, TPCH_GENERATOR)
    except suites.NotFetchedError as error:
        pytest.skip(f"the package index does not give {TPCH_GENERATOR}: {error}")
    generate = [str(folder / "bin/tpchgen-cli"), "csv", "-s", "0.01", "--output-dir", str(folder)]
    subprocess.run(generate, check=True, capture_output=True)
    return tpch_in(folder, schema)


def tpch_in(folder: Path, schema: Path) -> DataSet:
    def load(client: Client) -> None:
        client.execute(schema.read_bytes())
        for name in data_sets.TPCH:
            copy(client, name, (folder / f"{name}.csv").read_bytes())

    changes = [
        "UPDATE lineitem SET l_quantity = l_quantity + 1, l_discount = 0.06 WHERE l_partkey % 9 = 0",
        "DELETE FROM lineitem WHERE l_suppkey % 25 = 0",
        "UPDATE orders SET o_orderkey = o_orderkey + 100000 WHERE o_custkey % 17 = 0",
        "UPDATE partsupp SET ps_availqty = ps_availqty + 100 WHERE ps_suppkey % 4 = 0",
        "UPDATE customer SET c_acctbal = -c_acctbal WHERE c_custkey % 5 = 0",
    ]
    return DataSet("tpch", load, dict(zip(data_sets.TPCH, (*TPCH_KEYS, "l_orderkey"), strict=True)), changes)


def options(strategy: str, key: str) -> str:
    """Return the storage parameters. A text key cannot have ranges, so it is hashed then."""
    if strategy == "directory":
        listed = ("UA", "JFK", "N14228") if key in TEXT_KEYS else ("1", "2", "7")
        directory = json.dumps(dict(zip(listed, ("eu", "us", "eu"), strict=True)))
        return f"shard_by = directory, shard_key = {key}, shard_map = '{directory}'"
    if strategy == "range" and key not in TEXT_KEYS:
        return f"shard_by = range, shard_key = {key}, shard_step = 10"
    return f"shard_key = {key}"


def with_server(folder: Path, use: Callable[[Client, StandaloneStore], None]) -> None:
    def as_client(store: StandaloneStore) -> None:
        with psycopg.connect(f"host={folder} port={PORT} user={USER} dbname={DATABASE}", autocommit=True) as client:
            use(client, store)

    async def serve(store: StandaloneStore) -> None:
        server = PgServer(Sessions(store).begin, Trusting(), server_salt=b"of this server")
        unix = trio.socket.socket(trio.socket.AF_UNIX)
        await unix.bind(str(folder / f".s.PGSQL.{PORT}"))
        unix.listen(10)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(StoreMaintenance(store.part).run)
            await nursery.start(server.run, [trio.SocketListener(unix)])
            await trio.to_thread.run_sync(as_client, store)
            nursery.cancel_scope.cancel()

    with closing(StandaloneStore(folder / "store", holders=HOLDERS)) as store:
        trio.run(serve, store)


def answers(client: Client, data: DataSet, stage: str) -> Answers:
    found, seconds = {}, []
    for query in data_sets.questions(data.name):
        began = time.monotonic()
        found[query] = client.execute(query.encode()).fetchall()
        seconds.append(time.monotonic() - began)
    print(f"{data.name}, {stage}: {len(found)} queries in {sum(seconds):.1f} s:", *(f"{each:.2f}" for each in seconds))
    return found


def convert(client: Client, data: DataSet, strategy: str) -> None:
    for table, key in data.keys.items():
        client.execute(f"ALTER TABLE {table} SET ({options(strategy, key)})".encode())


def change(client: Client, data: DataSet) -> None:
    for statement in data.changes:
        assert client.execute(statement.encode()).rowcount > 0


def drain(store: StandaloneStore) -> None:
    trio.from_thread.run_sync(store.drain)
    with closing(store.connect()) as connection:
        assert buffer_size(connection)[0] == 0


def compare(data: DataSet, strategy: str, folder: Path) -> None:
    def ask_whole(client: Client, _store: StandaloneStore) -> None:
        data.load(client)
        before = answers(client, data, "whole")
        change(client, data)
        data.whole = [before, answers(client, data, "whole, changed")]
        assert data.whole[0] != data.whole[1]

    def ask_sharded(client: Client, store: StandaloneStore) -> None:
        before, after = data.whole
        data.load(client)
        convert(client, data, strategy)
        assert answers(client, data, f"{strategy}, undrained") == before
        drain(store)
        assert answers(client, data, f"{strategy}, drained") == before
        change(client, data)
        assert answers(client, data, f"{strategy}, partly drained") == after
        drain(store)
        trio.from_thread.run_sync(store.stop_holder, "node-1")
        assert answers(client, data, f"{strategy}, drained again, without the local holder") == after

    if not data.whole:
        with_server(folder / "w", ask_whole)
    with_server(folder / "s", ask_sharded)


@pytest.mark.nightly
def test_converting_and_draining_a_shop_changes_no_answer(tmp_path: Path) -> None:
    def ask(client: Client, store: StandaloneStore) -> None:
        SHOP.load(client)
        whole = answers(client, SHOP, "whole")
        convert(client, SHOP, "hash")
        drain(store)
        client.execute("UPDATE invoice_line SET quantity = quantity WHERE invoice_id < 40")
        assert answers(client, SHOP, "partly drained") == whole

    with_server(tmp_path, ask)


STRATEGIES = pytest.mark.parametrize("strategy", ["hash", "range", "directory"])


@STRATEGIES
@pytest.mark.nightly
def test_a_sharded_shop_gives_the_same_answers(strategy: str, tmp_path: Path) -> None:
    compare(SHOP, strategy, tmp_path)


@STRATEGIES
@pytest.mark.nightly
def test_sharded_flights_give_the_same_answers(strategy: str, tmp_path: Path) -> None:
    compare(AIRPORT, strategy, tmp_path)


@STRATEGIES
@pytest.mark.nightly
def test_sharded_tpch_gives_the_same_answers(strategy: str, tpch: DataSet, tmp_path: Path) -> None:
    compare(tpch, strategy, tmp_path)
