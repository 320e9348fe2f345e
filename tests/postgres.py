"""A real PostgreSQL for tests that ask how it does something: one private server a session, and a database a test.

`postgres` is a fixture of every test. Debian's `postgresql-15` has the programs (tests/system-packages.sh); where there
are none, a test that wants them skips, and says so.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

START_S_MAX = 120
"""Tenfold what a busy machine was seen to take."""

PARAMETERS = {
    "listen_addresses": "",
    "fsync": "off",
    "full_page_writes": "off",
    "synchronous_commit": "off",
    "shared_buffers": "16MB",
    "max_connections": "50",
    "timezone": "UTC",
}
"""Nothing of it outlives the tests, and it takes little from what they measure."""


@dataclass(frozen=True, slots=True)
class Postgres:
    """Where a server listens, whoever asks being its superuser `postgres`."""

    socket_folder: Path
    programs: Path  # psql, pg_dump, pgbench … lie here

    def conninfo(self, database: str = "postgres") -> str:
        """For psycopg, libpq and `psql`."""
        return f"host={self.socket_folder} user=postgres dbname={database}"


def programs() -> Path | None:
    """The folder of the newest server's programs; None: this machine has none."""
    found = Path("/usr/lib/postgresql").glob("*/bin/postgres")
    newest = max(found, key=lambda program: int(program.parts[-3]), default=None)
    return newest and newest.parent


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """`started`, for all tests of a session."""
    if programs() is None:
        pytest.skip("no PostgreSQL server on this machine (tests/system-packages.sh)")
    with started() as server:
        yield server


@contextmanager
def started(port: int | None = None, host: str = "127.0.0.1") -> Iterator[Postgres]:
    """A server with the locale C.UTF-8, stopped and gone on leaving the `with`.

    Args:
        port: For clients with a password that know TCP alone. Those of its socket have to name it, too.
        host: The address at which it listens on that port.
    """
    where = programs()
    assert where is not None, "no PostgreSQL server on this machine (tests/system-packages.sh)"
    # Not pytest's own folder: the server's user may not enter that, and a socket's path is short.
    folder = Path(tempfile.mkdtemp(prefix="postgres-"))
    # The server refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    if user:
        shutil.chown(folder, user, user)
    cluster = folder / "cluster"

    def run(program: str, *arguments: str) -> None:
        command = [str(where / program), "--pgdata", str(cluster), *arguments]
        told = folder / f"{program}.log"  # no pipe: the server would inherit it, and hold it open
        with told.open("ab") as output:
            done = subprocess.run(
                command, user=user, group=user, extra_groups=[] if user else None, cwd=folder, stdin=subprocess.DEVNULL,
                stdout=output, stderr=output, timeout=START_S_MAX,
            )  # fmt: skip
        assert done.returncode == 0, told.read_text()

    try:
        logins = "--auth-local=trust", "--auth-host=scram-sha-256"
        run("initdb", "--username=postgres", *logins, "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync")
        with (cluster / "postgresql.auto.conf").open("a") as configuration:
            configuration.writelines(f"{name} = '{value}'\n" for name, value in PARAMETERS.items())
            configuration.write(f"unix_socket_directories = '{folder}'\n")
            if port is not None:
                configuration.write(f"listen_addresses = '{host}'\nport = {port}\n")
        run("pg_ctl", "start", "--wait", f"--timeout={START_S_MAX}", f"--log={folder / 'server.log'}")
        try:
            yield Postgres(folder, where)
        finally:
            run("pg_ctl", "stop", "--wait", "--mode=immediate")
    finally:
        shutil.rmtree(folder)


@contextmanager
def asked_database(conninfo: str | None) -> Iterator[str]:
    """This one; None: a database of a new server, for as long as the `with` lasts."""
    if conninfo:
        yield conninfo
        return
    with started() as server:
        yield server.conninfo()
