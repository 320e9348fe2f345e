"""Starts meshes that have a managed PostgreSQL server, and connects to its databases."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg

from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.tools.postgres_mirror import mirror_environment

COPIES_S = 120.0
PATH = "/v1/db/postgres"


@contextmanager
def postgres_cluster(folder: Path, count: int, *flags: str) -> Iterator[Cluster]:
    """Start a mesh, create the database `first`, and wait until up to three nodes have a copy."""
    environment = mirror_environment()
    with cluster(folder) as made:
        made.environment |= environment
        made.start(count, *flags)
        done = made.nodes[0].run("db", "postgres", "create", "first")
        assert done.status == 0, done.err
        wait_for_copies(made, min(count, 3))
        yield made


def wait_for_copies(mesh: Cluster, count: int) -> list[Daemon]:
    """Wait until the chain has this many working members. Return their nodes, beginning with the primary's."""

    def chain() -> list[Daemon]:
        status = next(node for node in mesh.nodes if node.pid is not None).client.get(PATH)
        members = status["members"]
        is_working = all(each["state"] in ("serving", "streaming") and each["role"] != "joining" for each in members)
        assert status["in_sync"] and is_working and len(members) == count, (members, status["reason"])
        return [next(node for node in mesh.nodes if node.name == each["node"]) for each in members]

    return wait_until(f"{count} copies of the PostgreSQL server", chain, COPIES_S, 0.2)


def connect(node: Daemon, database: str = "first", **options) -> psycopg.Connection:
    """Connect through a node as its owner, in autocommit mode."""
    return psycopg.connect(socket_url(Home(node.home)), dbname=database, autocommit=True, **options)


def programs_of(node: Daemon) -> Path:
    """Return the `bin` directory of the PostgreSQL that a node has installed."""
    return next(node.home.glob("**/bin/pgbench")).parent
