"""The SQL database of a mesh as its users ask it: by `psql`, and by the command."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Daemon


def psql(url: str, *statements: str) -> str:
    if shutil.which("psql") is None:
        pytest.skip("no psql here: install postgresql-client")
    words = [word for statement in statements for word in ("-c", statement)]
    done = subprocess.run(["psql", url, "-qAt", "-v", "ON_ERROR_STOP=1", *words], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def clear_databases(node: Daemon) -> None:
    """End the node's other sessions, and drop every database, schema and role that a test has created."""
    created = {
        'DROP DATABASE "{}"': "SELECT datname FROM pg_database WHERE datname NOT IN (current_database(), 'postgres')",
        'DROP SCHEMA "{}" CASCADE': "SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)'",
        'DROP ROLE "{}"': "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' AND rolname <> current_user",
    }
    with connect(node) as client:
        client.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()")
        for drop, query in created.items():
            for (name,) in client.execute(query).fetchall():
                client.execute(drop.format(name.replace('"', '""')))
        client.execute("CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO public")


def ask(node: Daemon, *words: str) -> str:
    done = node.run("db", "query", *words)
    assert done.status == 0, done.err
    return done.out
