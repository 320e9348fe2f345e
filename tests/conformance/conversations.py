"""Conversations with a real PostgreSQL, kept as what ours has to say (`tests/unit/query/conversing.py`).

python -m tests.conformance.conversations FOLDER OF ITS SOCKET [--write] [--instead] [PART OF A FILE'S NAME …]

Without --write, what it answers now is compared with the files. --instead asks ours, and writes down where it says
something else: each such line wants a reason (docs/reference/sql-compatibility.md), or to be mended.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
import trio

from tests.conformance.served_sessions import PORT, serving_sessions
from tests.unit.query.conversing import CONVERSATIONS, Conversation, Script, Server, held

NAME = "freecloud"
"""Of the user and of his database, as a new store of ours has them."""


def conversations(folder: Path, script: Script) -> Iterator[Conversation]:
    """What PostgreSQL answers to each, in a database where nothing else is."""
    with psycopg.connect(f"host={folder} user=postgres dbname=postgres", autocommit=True) as server:
        server.execute(f"drop database if exists {NAME} with (force)")
        server.execute(f"drop role if exists {NAME}")
        server.execute(f"create role {NAME} superuser login")
        server.execute(f"create database {NAME} owner {NAME} template template0")
    with psycopg.connect(f"host={folder} user=postgres dbname={NAME}", autocommit=True) as server:
        for conversation in script.conversations:
            yield trio.run(held, Server(folder / ".s.PGSQL.5432", NAME, NAME), script.setup, conversation)
            _clear(server)


def _clear(server: psycopg.Connection) -> None:
    server.execute("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'freecloud'")
    schemas = "select nspname from pg_namespace where oid >= 16384 or nspname = 'public'"
    for (schema,) in server.execute(schemas).fetchall():
        server.execute(f'drop schema if exists "{schema}" cascade'.encode())
    server.execute("create schema public authorization pg_database_owner; grant usage on schema public to public")
    for (role,) in server.execute(
        f"select rolname from pg_roles where oid >= 16384 and rolname <> '{NAME}'"
    ).fetchall():
        server.execute(f'drop owned by "{role}"; drop role "{role}"'.encode())


async def with_ours(script: Script) -> Script:
    """The same, with what ours says instead."""

    async def answered(conversation: Conversation) -> Conversation:
        with TemporaryDirectory(prefix="fc-") as folder:
            async with serving_sessions(Path(folder)):
                ours = await held(Server(Path(folder) / f".s.PGSQL.{PORT}", NAME, NAME), script.setup, conversation)
        lines = (
            replace(line, instead="" if each.heard == line.heard else each.heard)
            for line, each in zip(conversation.lines, ours.lines, strict=True)
        )
        return Conversation(conversation.name, list(lines))

    return Script(script.setup, [await answered(conversation) for conversation in script.conversations])


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--write", action="store_true")
    parser.add_argument("--instead", action="store_true")
    told = parser.parse_intermixed_args()
    for path in CONVERSATIONS:
        if told.names and not any(name in path.stem for name in told.names):
            continue
        script = Script.read(path.read_text())
        if told.instead:
            path.write_text(trio.run(with_ours, script).written())
            continue
        found = Script(script.setup, list(conversations(told.folder, script)))
        if told.write:
            path.write_text(found.written())
        print(path.stem, len(found.conversations), "as they were" if found == script else "other answers", flush=True)


if __name__ == "__main__":
    main()
