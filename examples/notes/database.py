"""The notebook's SQLite database. Run this file to apply the migrations."""

import sqlite3
from contextlib import closing
from pathlib import Path

FILE = Path("data/notes.db")

MIGRATIONS = (
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL, at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP)",
)
"""Append to change the schema. SQLite's user_version counts those that were applied."""


def connect() -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(FILE, isolation_level=None))


def migrate() -> None:
    FILE.parent.mkdir(exist_ok=True)
    with connect() as db:
        db.execute("PRAGMA journal_mode = WAL")
        (applied,) = db.execute("PRAGMA user_version").fetchone()
        for number, statement in enumerate(MIGRATIONS[applied:], applied + 1):
            db.executescript(f"BEGIN IMMEDIATE; {statement}; PRAGMA user_version = {number}; COMMIT")
            print(f"applied migration {number}")


if __name__ == "__main__":
    migrate()
