"""The file workloads of `bench.volumes`. Each runs in a process of its own, and prints the seconds of one operation.

Usage: volume_workloads.py NAME PID FOLDER INPUTS. It works in FOLDER of the mount namespace of PID, and reads the files
that `make_inputs` has put into INPUTS.
"""

from __future__ import annotations

import os
import random
import sqlite3
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import lmdb

COMMITS = 200
READS = 20_000
SMALL_FILES = 5000
LARGE_MIB = 200
MIB = 1 << 20
GIT = ("git", "-c", "user.name=bench", "-c", "user.email=bench@example.com", "-c", "safe.directory=*")


def make_inputs(inputs: Path) -> None:
    """Create a repository and an archive of the same small files."""
    tree, chance = inputs / "tree", random.Random(0)
    for index in range(SMALL_FILES):
        folder = tree / str(index // 25)
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"file-{index}").write_text(chance.randbytes(chance.randrange(4000)).hex())
    with tarfile.open(inputs / "files.tar", "w") as archive:
        archive.add(tree, "tree")
    for words in (("init", "-q"), ("add", "."), ("-c", "maintenance.auto=0", "commit", "-qm", "files"), ("gc", "-q")):
        subprocess.run([*GIT, *words], cwd=tree, check=True)


def _seconds_each(count: int, operation: Callable[[int], object]) -> float:
    began = time.perf_counter()
    for index in range(count):
        operation(index)
    return (time.perf_counter() - began) / count


def _command_seconds(*command: str | Path) -> float:
    return _seconds_each(1, lambda _: subprocess.run(command, check=True, stdout=subprocess.DEVNULL))


def _database(journal: str, synchronous: str) -> sqlite3.Connection:
    database = sqlite3.connect("bench.db", isolation_level=None)
    database.execute(f"PRAGMA journal_mode = {journal}")
    database.execute(f"PRAGMA synchronous = {synchronous}")
    database.execute("CREATE TABLE notes (number INTEGER PRIMARY KEY, content BLOB)")
    return database


def _sqlite_commit(journal: str, synchronous: str, _inputs: Path) -> float:
    with closing(_database(journal, synchronous)) as database:
        return _seconds_each(COMMITS, lambda index: database.execute("INSERT INTO notes VALUES (?, ?)", (index, b"x")))


def _sqlite_read(_inputs: Path) -> float:
    with closing(_database("WAL", "NORMAL")) as database:
        database.execute("BEGIN")
        database.executemany("INSERT INTO notes VALUES (?, randomblob(500))", ((index,) for index in range(READS)))
        database.execute("COMMIT")
        query = "SELECT content FROM notes WHERE number = ?"
        return _seconds_each(READS, lambda index: database.execute(query, (index * 7919 % READS,)).fetchall())


def _lmdb_commit(_inputs: Path) -> float:
    def commit(index: int) -> None:
        with environment.begin(write=True) as transaction:
            transaction.put(b"%d" % index, b"x")

    with lmdb.open("lmdb", writemap=True) as environment:
        return _seconds_each(COMMITS, commit)


def _git_clone(inputs: Path) -> float:
    return _command_seconds(*GIT, "clone", "-q", f"file://{inputs}/tree", "clone")


def _git_status(inputs: Path) -> float:
    _git_clone(inputs)
    time.sleep(1)  # git compares the content of files that are as new as its index
    _command_seconds(*GIT, "-C", "clone", "status")
    return _command_seconds(*GIT, "-C", "clone", "status")


def _untar(inputs: Path) -> float:
    return _command_seconds("tar", "--no-same-owner", "-xf", inputs / "files.tar")


def _write_large(_inputs: Path) -> float:
    block, began = os.urandom(MIB), time.perf_counter()
    with Path("large").open("wb", buffering=0) as file:
        for _ in range(LARGE_MIB):
            file.write(block)
        os.fsync(file.fileno())
    return time.perf_counter() - began


def _read_large(inputs: Path, *, is_cached: bool) -> float:
    """Uncached drops the pages of the file that the program opens. The store's own file stays in memory."""
    _write_large(inputs)
    buffer = bytearray(MIB)
    with Path("large").open("rb", buffering=0) as file:
        if not is_cached:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return _seconds_each(LARGE_MIB, lambda _: file.readinto(buffer)) * LARGE_MIB


SMALL = "small-files"
GROUPS: dict[str, dict[str, Callable[[Path], float]]] = {
    "commits": {
        "SQLite commit, WAL, FULL": partial(_sqlite_commit, "WAL", "FULL"),
        "SQLite commit, WAL, NORMAL": partial(_sqlite_commit, "WAL", "NORMAL"),
        "SQLite commit, rollback, FULL": partial(_sqlite_commit, "DELETE", "FULL"),
        "SQLite commit, rollback, NORMAL": partial(_sqlite_commit, "DELETE", "NORMAL"),
        "cached SQLite read": _sqlite_read,
        "LMDB commit, shared mmap": _lmdb_commit,
    },
    SMALL: {"untar": _untar, "git clone": _git_clone, "git status": _git_status},
    "large-file": {
        "write and sync a large file": _write_large,
        "read it uncached": partial(_read_large, is_cached=False),
        "read it cached": partial(_read_large, is_cached=True),
    },
}
WORKLOADS = {name: workload for group in GROUPS.values() for name, workload in group.items()}

if __name__ == "__main__":
    name, pid, folder, inputs = sys.argv[1:]
    os.setns(os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY))
    os.chdir(folder)
    print(WORKLOADS[name](Path(inputs)))
