"""Loads applications' schemas on a real node and in PostgreSQL: `python -m tests.conformance.real_schemas FOLDER`.

FOLDER has a subfolder for each application, whose `.sql` files psql runs in the order of their names. Further arguments
select applications. A statement may fail only if it fails in PostgreSQL too. Then these dumps are compared:

    pg_dump     the node's, and that of a copy on the node made with pg_dump and psql
    backup      the node's, and that of a copy on the node made with `freecloud db backup` and `restore`
    postgresql  PostgreSQL's, of a copy of the node's database and of a copy of its own

The last comparison leaves out the contents of rows, because migrations insert times and random keys. It also
leaves out two known differences: a node reserves several values of a sequence at a time, and its schema `public` has
an ordinary owner and no comment.
"""

from __future__ import annotations

import argparse
import difflib
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from psycopg.conninfo import make_conninfo

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from tests.conformance.served_sessions import USER
from tests.e2e.cluster import Daemon
from tests.postgres import programs, started
from tests.tools.homes import running

PROGRAM_S_MAX = 1800
LINES_SHOWN = 30

KNOWN_ENTRIES = re.compile(r"Name: (.*; Type: SEQUENCE SET|public; Type: SCHEMA|SCHEMA public; Type: COMMENT);")


class StepFailed(Exception):
    """A program that dumps or restores has failed."""


def run(program: str, *arguments: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    command = [f"{programs()}/{program}", *arguments]
    done = subprocess.run(command, input=given, capture_output=True, timeout=PROGRAM_S_MAX)
    if done.returncode:
        raise StepFailed(done.stderr.decode(errors="replace"))
    return done


@dataclass(frozen=True, slots=True)
class Database:
    server: str
    name: str

    @property
    def conninfo(self) -> str:
        return make_conninfo(self.server, dbname=self.name)

    def create(self) -> Database:
        run("psql", "-X", self.server, "-c", f'CREATE DATABASE "{self.name}"')
        return self

    def load(self, files: list[Path]) -> list[str]:
        """Run the files to their end, and return the errors, each with its file and line."""
        said = run("psql", "-Xq", self.conninfo, *(f"--file={file}" for file in files)).stderr.decode(errors="replace")
        return re.findall(r"^psql:.*?([^/\n]+:\d+: ERROR: .*)", said, re.M)

    def dump(self) -> str:
        return re.sub(r"(?m)^\\(un)?restrict .*\n", "", run("pg_dump", self.conninfo).stdout.decode())

    def restore(self, dump: str) -> Database:
        run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", self.conninfo, given=dump.encode())
        return self


def comparable(dump: str, *, exact: bool) -> list[str]:
    """Return a dump's lines with rows sorted. Unless `exact`, count rows and leave out the known differences."""
    if not exact:
        dump = "\n--\n-- ".join(entry for entry in dump.split("\n--\n-- ") if not KNOWN_ENTRIES.match(entry))
        dump = re.sub(r"(?m)^SET default_table.*$", "", dump)  # these may have ended an entry that was left out

    def rows(found: re.Match[str]) -> str:
        ordered = sorted(found[2].splitlines(keepends=True))
        return found[1] + ("".join(ordered) if exact else f"{len(ordered)} rows\n")

    lines = re.sub(r"(?ms)^(COPY [^\n]* FROM stdin;\n)(.*?)^\\\.$", rows, dump).splitlines()
    return lines if exact else [line for line in lines if line]


def differences(expected: str, found: str, *, exact: bool = True) -> list[str]:
    before, after = (comparable(dump, exact=exact) for dump in (expected, found))
    return [line for line in list(difflib.unified_diff(before, after, n=0, lineterm=""))[2:] if line[0] != "@"]


def back_up_and_restore(node: Daemon, source: Database, target: Database) -> Database:
    file = str(node.home.with_name(f"{source.name}.sql"))
    for verb, database in (("backup", source), ("restore", target)):
        done = node.run("db", verb, file, "--database", database.name)
        if done.status:
            raise StepFailed(done.err)
    return target


def check(node: Daemon, postgres: str, folder: Path, *, load_only: bool) -> Iterator[tuple[str, list[str]]]:
    """Yield the name of each step, and its errors or differences."""

    def ours(suffix: str) -> Database:
        return Database(socket_url(Home(node.home)), folder.name + suffix).create()

    def theirs(suffix: str) -> Database:
        return Database(postgres, folder.name + suffix).create()

    files, loaded, original = sorted(folder.glob("*.sql")), ours(""), theirs("")
    if not files:
        raise StepFailed(f"{folder} has no .sql file")
    errors, expected = Counter(loaded.load(files)), Counter(original.load(files))
    unexpected = [*(errors - expected), *(f"only in PostgreSQL: {error}" for error in expected - errors)]
    yield f"load ({len(files)} files; {expected.total()} errors in PostgreSQL)", unexpected
    if unexpected or load_only:
        return
    dump = loaded.dump()
    copied = theirs("_copy").restore(original.dump()).dump()
    yield "postgresql", differences(copied, theirs("_moved").restore(dump).dump(), exact=False)
    yield "pg_dump", differences(dump, ours("_copy").restore(dump).dump())
    yield "backup", differences(dump, back_up_and_restore(node, loaded, ours("_restored")).dump())


def report(name: str, steps: Iterator[tuple[str, list[str]]]) -> bool:
    """Print the outcome of each step, and return whether all have passed."""
    passed = True
    try:
        for step, problems in steps:
            print(f"{name}: {step}: {f'{len(problems)} differences' if problems else 'ok'}", flush=True)
            for problem in problems[:LINES_SHOWN]:
                print(f"    {problem[:240]}", flush=True)
            passed = passed and not problems
    except StepFailed as error:
        print(f"{name}: failed: {error}", flush=True)
        return False
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("names", nargs="*", help="subfolders to check (default: all)")
    parser.add_argument("--load-only", action="store_true", help="compare no dumps")
    asked = parser.parse_intermixed_args()
    names = asked.names or sorted(each.name for each in asked.folder.iterdir() if each.is_dir())
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as temporary, started() as server:
        Path(temporary).chmod(0o711)
        run("psql", "-X", server.conninfo(), "-c", f"CREATE ROLE {USER} SUPERUSER LOGIN")
        postgres, node = make_conninfo(server.conninfo(), user=USER), Daemon("n1", Path(temporary) / "n1")
        with running(node):
            passed = sum(
                report(name, check(node, postgres, asked.folder / name, load_only=asked.load_only)) for name in names
            )
    print(f"{passed} of {len(names)} passed")
    return 0 if passed == len(names) else 1


if __name__ == "__main__":
    sys.exit(main())
