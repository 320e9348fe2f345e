"""A real PostgreSQL at a public address of the test internet. It requires TLS and SCRAM, as Neon and Supabase do."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psycopg
import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.engine import PASSWORD
from tests.e2e.internet import Internet, Machine
from tests.postgres import Postgres, programs, started

PORT = 5432


@dataclass(frozen=True)
class OutsideDatabase:
    """A server with the database `shop`, which the user `tenant` owns."""

    server: Postgres
    machine: Machine
    root: Path  # the CA of its certificate

    def url(self, query: str = "sslmode=require", password: str = PASSWORD) -> str:
        return f"postgres://tenant:{quote(password, safe='')}@{self.machine.address}:{PORT}/shop?{query}"

    def ask(self, statement: str, database: str = "shop") -> list[tuple[Any, ...]]:
        """Run a statement as the superuser."""
        with psycopg.connect(self.server.conninfo(database), port=PORT, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []


@contextmanager
def outside_database(net: Internet) -> Iterator[OutsideDatabase]:
    if programs() is None:
        pytest.skip("no PostgreSQL server on this machine (tests/system-packages.sh)")
    machine = net.machine("open")
    with ExitStack() as stack:
        server = machine.namespace.call(lambda: stack.enter_context(started(PORT, machine.address)))
        data, made = server.socket_folder / "cluster", OutsideDatabase(server, machine, net.authority.path)
        pem = net.authority.issue(machine.address)
        for name in ("server.crt", "server.key"):
            (data / name).write_bytes(pem)
            (data / name).chmod(0o600)
            shutil.chown(data / name, data.stat().st_uid)
        (data / "pg_hba.conf").write_text("local all all trust\nhostssl shop tenant all scram-sha-256\n")
        for statement in (
            f"CREATE ROLE tenant LOGIN PASSWORD '{PASSWORD}'",
            "CREATE DATABASE shop OWNER tenant",
            "ALTER SYSTEM SET ssl = on",
            "SELECT pg_reload_conf()",
        ):
            made.ask(statement, "postgres")
        wait_until("the server has reloaded", lambda: made.ask("SHOW ssl") == [("on",)])
        yield made
