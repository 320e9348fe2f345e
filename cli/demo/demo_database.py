"""The demo's SQL steps: load data through one node, query all nodes, and check that a failover loses no row."""

from __future__ import annotations

import csv
import gzip
import io
import threading
import unicodedata
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Protocol

from cli import output
from cli.demo.child import freecloud
from daemon.config.home import Home
from daemon.sql.sql_session import SqlSession
from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError, UnreachableError, UsageError
from mesh.text_files import decode_text

OWNER = "freecloud"

TABLES = """
CREATE TABLE kinds (letter text PRIMARY KEY, word text NOT NULL);
CREATE TABLE characters (code int PRIMARY KEY, name text NOT NULL, kind text NOT NULL REFERENCES kinds, category text)
    WITH (shard_key = code);
CREATE TABLE visits (node text, number int NOT NULL) WITH (shard_key = number);
COPY kinds FROM STDIN"""
"""`visits` has no key, so that a row that came twice would be there twice."""

SHARDED = "characters"

KINDS = {"C": "control", "L": "letter", "M": "mark", "N": "number", "P": "punctuation", "S": "symbol", "Z": "separator"}

CODES_END = 0x3000
"""Unicode's characters before the Chinese ones: some ten thousand, which every Python knows by name."""

QUESTION = """
SELECT word, count(*) FROM characters JOIN kinds ON kind = letter GROUP BY word ORDER BY count(*) DESC, word"""

MADE = "SELECT relname, oid::regclass::text FROM pg_class WHERE relkind = 'r' ORDER BY pg_class.oid"

INSERTS_A_SECOND = 25
"""Through each node."""

UNKNOWN = "sql.08007"
ROLLED_BACK = "sql.40001"

ATTEMPTS = 5

COMMAND_S = 60.0

Wait = Callable[[str, Callable[[], Any]], Any]


class Node(Protocol):
    """The part of a demo node that the SQL steps use."""

    name: str
    home: Path


def load(nodes: Sequence[Node]) -> int:
    """Make the tables and fill them through the first node, and ask all; returns how many rows went in."""
    characters = list(_characters())
    with _session(nodes[0]) as session:
        _store(session, TABLES, "".join(f"{letter}\t{word}\n" for letter, word in KINDS.items()))
        lines = "".join("\t".join(map(str, row)) + "\n" for row in characters)
        _store(session, "COPY characters FROM STDIN", lines)
    output.note(f"loaded {len(characters)} rows through {nodes[0].name} over the PostgreSQL protocol")
    counts = Counter(KINDS[kind] for _, _, kind, _ in characters)
    wanted = sorted(((word, str(count)) for word, count in counts.items()), key=lambda row: (-int(row[1]), row[0]))
    for node in nodes:
        with _session(node) as session:
            if list(session.rows(QUESTION)) != wanted:
                raise FailedError(f"the database returned a wrong result through {node.name}")
        if _query(node, QUESTION) != [list(row) for row in wanted]:
            raise FailedError(f"`freecloud db query` returned a wrong result through {node.name}")
    most, many = wanted[0]
    output.note(f"queried every node with that protocol and `freecloud db query`: all count {many} {most}s")
    return len(characters)


def sharded_oid(node: Node) -> int:
    with _session(node) as session:
        ((oid,),) = session.rows(f"SELECT '{SHARDED}'::regclass::oid")
    return int(oid or "")


def check_sharded(node: Node) -> None:
    """Read the whole sharded table through this node.

    Raises:
        FailedError: Its rows differ from those that were loaded.
    """
    with _session(node) as session:
        found = list(session.rows("SELECT * FROM characters ORDER BY code"))
    if found != [tuple(map(str, row)) for row in _characters()]:
        raise FailedError(f"the sharded table {SHARDED} has wrong rows through {node.name}")
    output.note(f"read all {len(found)} rows of {SHARDED} through {node.name}; all match the originals")


@dataclass(frozen=True, slots=True)
class DataSet:
    """A SQL schema and the CSV data of its tables, read from a folder."""

    schema: str
    tables: dict[str, str]  # CSV with a header, by the table's name


def read_data_set(folder: Path) -> DataSet:
    """Raises UsageError if there is none in this folder."""
    try:
        files = {path.name.removesuffix(".csv.gz"): path.read_bytes() for path in folder.glob("*.csv.gz")}
        tables = {name: decode_text(gzip.decompress(packed)) for name, packed in files.items()}
        return DataSet(decode_text((folder / "schema.sql").read_bytes()), tables)
    except (OSError, EOFError, ValueError, zlib.error) as error:
        hint = "it needs a schema.sql, and a TABLE.csv.gz for each table"
        raise UsageError(f"cannot read a data set from {folder}", why=str(error), hint=hint) from error


def load_data_set(nodes: Sequence[Node], data: DataSet) -> int:
    """Through the last node, in the order of the schema, and count through all; returns how many rows went in."""
    counts: dict[str, int] = {}
    with _session(nodes[-1]) as session:
        _store(session, data.schema)
        for name, table in list(session.rows(MADE)):
            if table and (text := data.tables.get(name or "")):
                _store(session, f"COPY {table} FROM STDIN CSV HEADER", text)
                counts[table] = sum(1 for _ in csv.reader(io.StringIO(text))) - 1
    for node in nodes:
        with _session(node) as session:
            for table, count in counts.items():
                if list(session.rows(f"SELECT count(*) FROM {table}")) != [(str(count),)]:  # noqa: S608 (it is quoted)
                    raise FailedError(f"{table} does not have {count} rows through {node.name}")
    output.note(f"loaded {sum(counts.values())} rows of {', '.join(counts)}; every node returns the same count")
    return sum(counts.values())


class Visitors:
    """Simulated users who keep inserting rows through each node, to check that failover loses no acknowledged row."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._end = threading.Event()
        self._threads = [threading.Thread(target=self._visit, args=[node], daemon=True) for node in nodes]
        self.acknowledged: dict[str, list[int]] = {node.name: [] for node in nodes}
        self.unknown: list[tuple[str, int]] = []  # nobody could say whether they came in
        self.refused = 0

    def __enter__(self) -> Visitors:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *details: object) -> None:
        self._end.set()
        for thread in self._threads:
            thread.join(timeout=COMMAND_S)

    def are_busy(self) -> bool:
        """Whether a row has come in through each node."""
        return all(self.acknowledged.values())

    def check(self, node: Node) -> int:
        """Ask this node what is there; returns how many rows were acknowledged.

        Raises:
            FailedError: One of them is missing, or there twice.
        """
        with _session(node) as session:
            found = Counter((name, int(number or "")) for name, number in session.rows("SELECT * FROM visits"))
        told = {(name, number) for name, numbers in self.acknowledged.items() for number in numbers}
        if missing := told - found.keys():
            raise FailedError(f"{len(missing)} acknowledged rows were lost", why=f"such as {min(missing)}")
        if twice := [row for row, count in found.items() if count > 1]:
            raise FailedError(f"{len(twice)} rows were stored twice", why=f"such as {min(twice)}")
        if strange := found.keys() - told - set(self.unknown):
            raise FailedError(f"{len(strange)} rejected rows were stored", why=f"such as {min(strange)}")
        output.note(
            f"inserts during the failover: {len(told)} acknowledged, none lost or duplicated "
            f"({self.refused} rejected, {len(self.unknown)} with unknown outcome)"
        )
        return len(told)

    def _visit(self, node: Node) -> None:
        number = 0
        while not self._end.is_set():
            with suppress(FreecloudError), _session(node) as session:
                while not self._end.wait(1 / INSERTS_A_SECOND):
                    number += 1
                    self._insert(session, node.name, number)

    def _insert(self, session: SqlSession, name: str, number: int) -> None:
        try:
            _tell(session, f"INSERT INTO visits VALUES ('{name}', {number})")  # noqa: S608 (a name and a number of ours)
        except UnreachableError:
            self.unknown.append((name, number))
            raise
        except FreecloudError as error:
            if error.stable_code == UNKNOWN:
                self.unknown.append((name, number))
            else:
                self.refused += 1
        else:
            self.acknowledged[name].append(number)


@contextmanager
def _session(node: Node) -> Iterator[SqlSession]:
    """A session at this node's database, as its owner."""
    session = SqlSession(Home(node.home).sql_socket, OWNER, OWNER)
    try:
        yield session
    finally:
        with suppress(OSError):  # it hung up first
            session.close()


def _store(session: SqlSession, script: str, rows: str = "") -> None:
    """Repeat a transaction that was rolled back, as by an election on a busy machine."""
    for attempt in range(1, ATTEMPTS + 1):
        try:
            _tell(session, script, rows)
        except FreecloudError as error:
            if error.stable_code != ROLLED_BACK or attempt == ATTEMPTS:
                raise
            output.note(f"repeating a transaction: {error.what}")
        else:
            return


def _tell(session: SqlSession, script: str, rows: str = "") -> None:
    error: FreecloudError | None = None
    for said in session.ask(script, [rows.encode()]):
        if isinstance(said, FreecloudError):
            error = said
    if error is not None:
        raise error


def _query(node: Node, text: str) -> list[list[str]]:
    printed = freecloud(node.home, "db", "query", text, "--csv", timeout_s=COMMAND_S)
    return list(csv.reader(io.StringIO(printed)))[1:]


def _characters() -> Iterator[tuple[int, str, str, str]]:
    for code in range(CODES_END):
        category = unicodedata.category(chr(code))
        if name := unicodedata.name(chr(code), ""):
            yield code, name, category[0], category
