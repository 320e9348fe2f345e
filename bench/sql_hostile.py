"""Hostile SQL clients, run as `python -m bench.sql_hostile KIND CONNINFO [CONNINFO]`.

The second address is for clients that use TCP. The program prints "ready" once the clients are running, and at the end
how often each SQLSTATE was returned.
"""

from __future__ import annotations

import json
import select
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

import psycopg

from bench.machine import ROOT

TABLE, NOTES = "large", "notes"
ROWS = 500_000
CLIENTS = 2
SECONDS = 2.0
"""So long they begin anew; what is under way then goes on to its end."""

CROWD = 1_000
"""Connections that ask for nothing."""

GUESSERS = 20
TIMEOUT = "SET statement_timeout = '2s'"
"""What runs for ever says nothing about how it ends."""

STATEMENTS: Mapping[str, tuple[str, frozenset[str]]] = {
    "update": (f"UPDATE {TABLE} SET v = v + 1", frozenset(("00000",))),
    "block": (f"BEGIN; UPDATE {TABLE} SET v = v + 1; COMMIT", frozenset(("00000",))),
    "later": (
        f"BEGIN; INSERT INTO {NOTES} (v) VALUES (1); UPDATE {TABLE} SET v = v + 1; "
        f"SELECT v FROM {TABLE} WHERE id = 1; COMMIT",
        frozenset(("00000",)),
    ),
    "snapshot": (
        f"ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE {TABLE} SET v = v + 1; COMMIT",
        frozenset(("00000", "40001")),
    ),
    "insert": (f"INSERT INTO {NOTES} (v) SELECT v FROM {TABLE} WHERE id <= 100000", frozenset(("00000",))),
    "values": (f"INSERT INTO {NOTES} (v) VALUES " + ", ".join([f"('{1:>90}')"] * 10_000), frozenset(("00000",))),
    "pattern": (
        f"SELECT count(*) FROM {TABLE} WHERE repeat(name, 40) ~ '^(([0-9a-z])+.)+[A-Z]([0-9a-z])+$'",
        frozenset(("57014",)),
    ),
    "groups": (
        "SELECT regexp_replace(repeat('a ', 5000), repeat('(', 12) || 'a|b' || repeat(')+', 12), '\\1', 'g')",
        frozenset(("57014",)),
    ),
    "compile": ("SELECT 'a' ~ repeat('\\w{200}', 1000)", frozenset(("2201B",))),
    "states": ("SELECT repeat('a', 9000) ~ '(\\w*a){100}b'", frozenset(("00000",))),
    "search": ("SELECT regexp_match(repeat('a', 100000), repeat('(a*)', 100))", frozenset(("00000", "57014"))),
    "product": (f"SELECT count(*) FROM {TABLE} a, {TABLE} b WHERE a.v + b.v < 0", frozenset(("57014",))),
    "sort": (f"SELECT a.name || b.name FROM {TABLE} a, {TABLE} b ORDER BY 1", frozenset(("57014", "53400", "53100"))),
    "gather": (f"SELECT array_agg(a.name || b.name) FROM {TABLE} a, {TABLE} b", frozenset(("57014", "53200"))),
    "long": ("SELECT " + "1 + " * 250_000 + "1", frozenset(("54001", "57014"))),
    "many": (
        f"SELECT count(*) FROM {TABLE} WHERE id IN ({', '.join(str(7 * n) for n in range(10_000))})",
        frozenset(("00000",)),
    ),
}
"""What is said again and again, and what may be answered."""

ANSWERS: Mapping[str, frozenset[str]] = {kind: answers for kind, (_, answers) in STATEMENTS.items()} | {
    "copy": frozenset(("00000",)),
    "deaf": frozenset(("00000",)),
    "crowd": frozenset(("00000", "53300")),
    "guesses": frozenset(("28P01",)),
}


class Harm:
    """What all of them were told, and whether it is enough."""

    def __init__(self) -> None:
        self.told: Counter[str] = Counter()
        self.has_come = threading.Event()  # the whole crowd
        self.over = threading.Event()

    def ask(self, kind: str, conninfo: str) -> None:
        """One client who says the same again and again."""
        text, _ = STATEMENTS[kind]
        with psycopg.connect(conninfo, autocommit=True) as connection:
            if "57014" in ANSWERS[kind]:
                connection.execute(TIMEOUT)
            while not self.over.is_set():
                self.told[_answer(lambda: connection.execute(text.encode()))] += 1

    def copy(self, conninfo: str) -> None:
        """One who loads a file again and again."""

        def load() -> None:
            with connection.cursor().copy(f"COPY {NOTES} (v) FROM STDIN") as copy:
                copy.write(b"1234567\n" * 100_000)

        with psycopg.connect(conninfo, autocommit=True) as connection:
            while not self.over.is_set():
                self.told[_answer(load)] += 1

    def listen_not(self, conninfo: str) -> None:
        """One who asks for everything, and reads nothing of it."""
        connection = psycopg.connect(conninfo, autocommit=True)
        connection.pgconn.send_query(f"SELECT * FROM {TABLE}".encode())
        self.over.wait()
        connection.close()
        self.told["00000"] += 1

    def crowd(self, conninfo: str) -> None:
        """Many who ask for nothing, and one more than may."""
        connections = []
        for _ in range(CROWD + 1):
            self.told[_answer(lambda: connections.append(psycopg.connect(conninfo, autocommit=True)))] += 1
        self.has_come.set()
        self.over.wait()
        for connection in connections:
            connection.close()

    def guess(self, conninfo: str) -> None:
        """One who tries passwords."""
        while not self.over.is_set():
            self.told[_answer(lambda: psycopg.connect(conninfo, password="a guess", connect_timeout=20).close())] += 1


def _answer(act: Callable[[], object]) -> str:
    try:
        act()
    except psycopg.Error as error:
        words = str(error)
        known = {"password authentication failed": "28P01", "too many clients": "53300"}  # libpq keeps no code of these
        return error.sqlstate or next((code for word, code in known.items() if word in words), words.strip()[-80:])
    return "00000"


def main() -> None:
    kind, conninfo, by_tcp = sys.argv[1], sys.argv[2], sys.argv[-1]
    harm = Harm()
    if kind == "crowd":
        threads = [threading.Thread(target=harm.crowd, args=(conninfo,))]
    elif kind == "guesses":
        threads = [threading.Thread(target=harm.guess, args=(by_tcp,)) for _ in range(GUESSERS)]
    elif kind in ("deaf", "copy"):
        act = harm.copy if kind == "copy" else harm.listen_not
        threads = [threading.Thread(target=act, args=(conninfo,)) for _ in range(CLIENTS)]
    else:
        threads = [threading.Thread(target=harm.ask, args=(kind, conninfo)) for _ in range(CLIENTS)]
    for thread in threads:
        thread.start()
    if kind == "crowd":
        harm.has_come.wait()
    print("ready", flush=True)
    time.sleep(SECONDS)
    harm.over.set()
    for thread in threads:
        thread.join()
    print(json.dumps(harm.told), flush=True)


@contextmanager
def harmed(kind: str, conninfo: str, by_tcp: str, told: Counter[str]) -> Iterator[Callable[[], bool]]:
    """Such clients are at work, until what is given says that they are done; `told` has their answers then."""
    command = [sys.executable, "-m", "bench.sql_hostile", kind, conninfo, by_tcp]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        said = process.stdout
        assert said is not None
        said.readline()
        try:
            yield lambda: bool(select.select([said], [], [], 0)[0])
            told.update(json.loads(said.read()))
        finally:
            process.kill()


if __name__ == "__main__":
    main()
