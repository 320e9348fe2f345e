"""The managed server's own PostgreSQL, set up by hand: a primary, a synchronous standby, and a spare that follows it.

It has the managed server's settings, but archives nothing, and offers TLS with a P-256 certificate as a node does.
"""

from __future__ import annotations

import asyncio
import os
import pwd
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg
import rattler

from bench.meshes import moment
from bench.samples import NotMeasuredError
from daemon.postgres.data_directory import INITDB
from scheduler.postgres.settings import FIXED, RESERVED_CONNECTIONS, SETTINGS, SUPERUSER, WAL_KEEP_KB, format_setting
from tests.e2e.engine import free_port
from tests.tools.postgres_mirror import FOLDER, SPECS

NAMES = ("primary", "standby", "spare")
PASSWORD = "bench"
UNPRIVILEGED = "nobody"


@dataclass(frozen=True, slots=True)
class Chain:
    """The primary's address for libpq, the pid of its postmaster, and the `bin` directory."""

    conninfo: str
    pid: int
    programs: Path


@contextmanager
def postgres_chain(folder: Path) -> Iterator[Chain]:
    """Install the packages that the nodes get from the tests' mirror, and run the three servers in a new folder."""
    folder.mkdir()
    programs = asyncio.run(_install(folder)) / "bin"
    if (owner := _owner()) is not None:
        os.chown(folder, owner.pw_uid, owner.pw_gid)

    def run(program: str, *arguments: str) -> None:
        _run(folder, [str(programs / program), *arguments])

    (folder / "password").write_text(PASSWORD)
    run("initdb", "--pgdata=primary", "--pwfile=password", *INITDB)
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", "primary/server.key")
    run("openssl", "req", "-x509", *key, "-subj", "/CN=localhost", "-out", "primary/server.crt")
    with (folder / "primary" / "postgresql.conf").open("a") as file:
        file.writelines(f"{name} = '{value}'\n" for name, value in _settings().items())
    with ExitStack() as stack:
        addresses: list[str] = []
        for name in NAMES:
            if addresses:
                source = f"--dbname={addresses[-1]} sslmode=disable application_name={name}"
                run("pg_basebackup", f"--pgdata={name}", source, "--write-recovery-conf", "--checkpoint=fast")
            port = free_port()
            run("pg_ctl", f"--pgdata={name}", "start", "--wait", f"--log={name}.log", f"--options=--port={port}")
            stack.callback(run, "pg_ctl", f"--pgdata={name}", "stop", "--wait", "--mode=immediate")
            addresses.append(f"host=127.0.0.1 port={port} user={SUPERUSER} password={PASSWORD} dbname=postgres")
        with psycopg.connect(addresses[0], autocommit=True) as connection:
            states = "SELECT sync_state FROM pg_stat_replication"
            moment("a synchronous standby", lambda: connection.execute(states).fetchall() == [("sync",)])
        yield Chain(addresses[0], int((folder / "primary" / "postmaster.pid").read_text().split()[0]), programs)


async def _install(folder: Path) -> Path:
    gateway, system = rattler.Gateway(cache_dir=folder / "index"), rattler.VirtualPackage.detect()
    records = await rattler.solve([FOLDER.as_uri()], SPECS, gateway, virtual_packages=system)
    await rattler.install(records, folder / "installed", cache_dir=folder / "downloads", show_progress=False)
    return folder / "installed"


def _settings() -> dict[str, str]:
    values = {name: setting.default for name, setting in SETTINGS.items()}
    values["max_connections"] += RESERVED_CONNECTIONS
    own = {"synchronous_standby_names": NAMES[1], "wal_keep_size": f"{WAL_KEEP_KB}kB", "archive_mode": "off"}
    return FIXED | {name: format_setting(name, value) for name, value in values.items()} | own | {"ssl": "on"}


def _owner() -> pwd.struct_passwd | None:
    """Return the user for the servers, which refuse to run as root."""
    return pwd.getpwnam(UNPRIVILEGED) if os.geteuid() == 0 else None


def _run(folder: Path, command: list[str]) -> None:
    owner, log = _owner(), folder / "commands.log"  # not a pipe, because a server would inherit it and keep it open
    with log.open("ab") as output:
        done = subprocess.run(
            command,
            user=owner.pw_uid if owner else None,
            group=owner.pw_gid if owner else None,
            extra_groups=[] if owner else None,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
    if done.returncode:
        raise NotMeasuredError(f"{Path(command[0]).name} failed: {log.read_text().strip()[-300:]}")
