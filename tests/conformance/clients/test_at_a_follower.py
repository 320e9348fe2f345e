"""JDBC, node-postgres and Django's admin are told the same by PostgreSQL and by a real node that does not lead.

They come as an app does: by TCP, with a password, as a role that owns its database and nothing else.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import psycopg
import pytest

from bench.meshes import leader_of, mesh, scratch
from tests.conformance.clients import suites
from tests.e2e.uplink import in_the_machines_network
from tests.postgres import programs, started

PROGRAMS = Path(__file__).with_name("programs")
JDBC = Path("/usr/share/java/postgresql.jar")
NODE_POSTGRES = "pg@8.23.1"
RUN_S_MAX = 120

Servers = Sequence[tuple[str, str]]
"""Of ours and of the real one: the way in for its superuser, and its port."""


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    if programs() is None:
        pytest.skip("no PostgreSQL server on this machine (tests/system-packages.sh)")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with started(port) as real, scratch() as folder, mesh(folder, 2) as ours:
        leader = leader_of(ours)
        node = next(node for node in ours.nodes if node is not leader)
        yield (
            (node.run("db", "url").out.strip(), node.addresses["sql"].rpartition(":")[2]),
            (f"{real.conninfo()} port={port}", str(port)),
        )


def compare(servers: Servers, name: str, command: Sequence[str | Path], **variables: str) -> None:
    """Run it against both, with a new role and database of this name."""
    printed = []
    for conninfo, port in servers:
        password = os.urandom(12).hex()
        with psycopg.connect(conninfo, autocommit=True) as connection:
            connection.execute(f"CREATE ROLE {name} LOGIN PASSWORD '{password}'".encode())
            connection.execute(f"CREATE DATABASE {name} OWNER {name}".encode())
        place = {"PGHOST": "127.0.0.1", "PGPORT": port, "PGUSER": name, "PGPASSWORD": password, "PGDATABASE": name}
        environment = os.environ | place | variables
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=RUN_S_MAX)
        assert done.returncode == 0 and done.stdout, done.stderr
        printed.append(done.stdout.splitlines())
    assert printed[0] == printed[1]


@pytest.mark.nightly
@pytest.mark.skipif(not (JDBC.exists() and shutil.which("javac")), reason="no JDK, or no libpostgresql-jdbc-java")
def test_debians_jdbc_driver(servers: Servers) -> None:
    compare(servers, "jdbc", ["java", "-XX:TieredStopAtLevel=1", "-cp", JDBC, PROGRAMS / "TalkJdbc.java"])


@pytest.mark.skipif(not shutil.which("npm"), reason="no npm on this machine")
def test_node_postgres(servers: Servers, tmp_path: Path) -> None:
    fetch = ["npm", "install", "--ignore-scripts", "--no-audit", "--fetch-retries=0", f"--prefix={tmp_path}"]
    try:
        with in_the_machines_network():
            done = subprocess.run([*fetch, NODE_POSTGRES], capture_output=True, text=True, timeout=RUN_S_MAX)
    except subprocess.TimeoutExpired:
        pytest.skip("the registry does not answer")
    if done.returncode:
        pytest.skip(f"the registry does not give node-postgres: {done.stderr}")
    compare(servers, "node", ["node", PROGRAMS / "talk_node.js"], NODE_PATH=str(tmp_path / "node_modules"))


@pytest.mark.nightly
def test_djangos_migrations_and_admin(servers: Servers, tmp_path: Path) -> None:
    try:
        suites.install(tmp_path, f"django=={suites.DJANGO}", *suites.FOR_DJANGO)
    except suites.NotFetchedError as error:
        pytest.skip(f"the package index does not give Django: {error}")
    compare(servers, "django", [sys.executable, PROGRAMS / "talk_django.py"], PYTHONPATH=str(tmp_path))
