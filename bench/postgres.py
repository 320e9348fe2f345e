"""A local PostgreSQL 15 from Debian for comparison, with one synchronous standby, so each commit is stored twice."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

from bench.installed import missing_program
from bench.samples import NotMeasuredError
from tests.postgres import programs

START_S = 60
POLL_S = 0.05

PARAMETERS = {"listen_addresses": "", "max_connections": "100", "autovacuum": "off", "checkpoint_timeout": "1h"}
"""All else as Debian has it: fsync, synchronous_commit and full_page_writes are on. What runs in the background now and
then is left out: it would fall on one sample and not on the next."""


def missing_postgres() -> str:
    """Why there is no PostgreSQL to compare with; "" if there is one."""
    if programs() is None:
        return missing_program("postgres", "postgresql-15")
    return missing_program("pgbench", "postgresql-client-15", "postgresql-15")


@dataclass(slots=True)
class PostgresPair:
    """A primary and its standby; stopped and forgotten on leaving the `with`.

    Args:
        folder: Its own; short enough for a socket's path.
    """

    folder: Path

    def __enter__(self) -> PostgresPair:
        self.folder.mkdir()
        if os.geteuid() == 0:  # the server refuses to run as root
            shutil.chown(self.folder, "postgres", "postgres")
        self._run("initdb", "-D", "one", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8")
        configuration = self.folder / "one" / "postgresql.auto.conf"
        with configuration.open("a") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in PARAMETERS.items())
            file.write(f"unix_socket_directories = '{self.folder}'\n")
        self._start("one", 5432)
        self._run("pg_basebackup", "-h", str(self.folder), "-U", "postgres", "-D", "two", "--write-recovery-conf")
        self._start("two", 5433)
        self._ask("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self._ask("SELECT pg_reload_conf()")
        limit = time.monotonic() + START_S
        while self._ask("SELECT sync_state FROM pg_stat_replication") != "sync":
            if time.monotonic() > limit:
                raise NotMeasuredError("PostgreSQL's standby did not become synchronous")
            time.sleep(POLL_S)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for name in ("two", "one"):
            self._run("pg_ctl", "-D", name, "stop", "--wait", "--mode=immediate")

    @property
    def conninfo(self) -> str:
        """Of the primary, for libpq."""
        return f"host={self.folder} user=postgres dbname=postgres"

    def _start(self, name: str, port: int) -> None:
        options = f"--port={port}"
        self._run("pg_ctl", "-D", name, "start", "--wait", f"--timeout={START_S}", f"--log={name}.log", "-o", options)

    def _ask(self, statement: str) -> str:
        done = subprocess.run(
            ["psql", self.conninfo, "--no-psqlrc", "--tuples-only", "--no-align", "--command", statement],
            capture_output=True,
            text=True,
        )
        return done.stdout.strip()

    def _run(self, program: str, *arguments: str) -> None:
        """One of the server's programs.

        Raises:
            NotMeasuredError: It has failed.
        """
        where = programs()
        assert where is not None, "missing_postgres was asked"
        user = "postgres" if os.geteuid() == 0 else None
        told = self.folder / f"{program}.log"  # no pipe: the server would inherit it, and hold it open
        with told.open("ab") as output:
            done = subprocess.run(
                [str(where / program), *arguments],
                user=user,
                group=user,
                extra_groups=[] if user else None,
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        if done.returncode:
            raise NotMeasuredError(f"{program} failed: {told.read_text().strip()[-300:]}")
