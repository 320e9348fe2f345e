"""Creates a member's data directory, with initdb, as a copy or by a rewind, and writes its configuration."""

from __future__ import annotations

import os
import secrets
import struct
from pathlib import Path

import trio

from consensus.ledger.features.replica_sets import LogEnd, Member
from daemon.postgres.archive_spool import Spool
from daemon.postgres.programs import Command, Programs
from daemon.postgres.sessions import local_session
from mesh import file_checks
from query.pgwire.scram import SALT_BYTES, make_verifier
from scheduler.agent.closed_folders import remove_tree
from scheduler.postgres.model import wire_name
from scheduler.postgres.settings import HBA, SUPERUSER
from scheduler.volumes.folders import sync_path
from scheduler.volumes.links import give_volume
from scheduler.volumes.tools.workers import make_passage

INITDB = (
    f"--username={SUPERUSER}",
    "--auth=scram-sha-256",
    "--encoding=UTF8",
    # The nodes' C libraries may sort differently, and an upgrade may change ICU's order.
    "--locale-provider=builtin",
    "--builtin-locale=C.UTF-8",
    "--locale=C",
    "--lc-ctype=C.UTF-8",
    "--data-checksums",
    "--wal-segsize=8",
    "--set=dynamic_shared_memory_type=mmap",
    "--no-instructions",
)

CONTROL_STATE, SHUT_DOWN = struct.Struct("=16xi"), 1
"""The field `state` of pg_control, and DB_SHUTDOWNED. Source: PostgreSQL 18, `pg_control.h`."""

CONTROL_BACKUP_START = struct.Struct("=152xQ")
"""The field `backupStartPoint`, which is 0 once a copy has replayed enough WAL to be consistent."""


class DataDirectory:
    """The directories of one member. Its data directory is built under another name, so it is complete or absent."""

    def __init__(self, programs: Programs, member_id: str) -> None:
        self._programs = programs
        self.folder = programs.root / member_id
        self.work, self.conf = self.folder / "work", self.folder / "conf"
        self.data, self.new = self.work / "data", self.work / "new"

    @property
    def wal(self) -> Spool:
        return Spool(self.data, self._programs.owner)

    def exists(self) -> bool:
        return file_checks.exists(self.data / "PG_VERSION")

    def is_standby(self) -> bool:
        return file_checks.exists(self.data / "standby.signal")

    def is_shut_down(self) -> bool:
        """Check whether a primary was stopped cleanly, so that its WAL ends with a checkpoint. Blocks."""
        return self._control_field(CONTROL_STATE) == SHUT_DOWN

    def awaits_wal(self) -> bool:
        """Check whether a copy or a rewind has yet to become consistent, and so cannot be promoted. Blocks."""
        return file_checks.exists(self.data / "backup_label") or bool(self._control_field(CONTROL_BACKUP_START))

    def _control_field(self, layout: struct.Struct) -> int | None:
        descriptor = os.open(self.data / "global" / "pg_control", os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            head = os.read(descriptor, layout.size)
        finally:
            os.close(descriptor)
        return layout.unpack(head)[0] if len(head) == layout.size else None

    def wal_end(self) -> LogEnd:
        """Return where the WAL in the files ends. Blocks."""
        return self.wal.end()

    async def initialize(self, prefix: Path, password: str) -> None:
        """Create an empty server."""
        await trio.to_thread.run_sync(self.begin)
        verifier = await trio.to_thread.run_sync(make_verifier, password, secrets.token_bytes(SALT_BYTES))
        await trio.to_thread.run_sync(self.write, "verifier", str(verifier))
        arguments = ("initdb", f"--pgdata={self.new}", f"--pwfile={self.conf / 'verifier'}", *INITDB)
        async with self._programs.nss_wrapper() as wrapper:
            environment = {} if wrapper is None else await trio.to_thread.run_sync(self._name_user, wrapper)
            readable = (self.conf,) if wrapper is None else (self.conf, wrapper)
            await self._programs.run(Command(prefix, arguments, self.work, environment, readable))
        await trio.to_thread.run_sync((self.conf / "verifier").unlink)
        await trio.to_thread.run_sync(self.publish)

    def _name_user(self, wrapper: Path) -> dict[str, str]:
        """Write a user database, and return the variables that make a program use it. Blocks."""
        uid = self._programs.owner or os.geteuid()
        self.write("passwd", f"{SUPERUSER}:x:{uid}:{uid}::/:/bin/sh\n")
        self.write("group", f"{SUPERUSER}:x:{uid}:\n")
        files = {f"NSS_WRAPPER_{name.upper()}": str(self.conf / name) for name in ("passwd", "group")}
        # LD_PRELOAD cannot hold a path with a space.
        return {"LD_PRELOAD": "libnss_wrapper.so", "LD_LIBRARY_PATH": str(wrapper / "lib"), **files}

    async def copy(self, prefix: Path, password: str, port: int, member: Member) -> None:
        """Make a standby from the member that this loopback port leads to."""
        await trio.to_thread.run_sync(self.begin)
        source = f"host=127.0.0.1 port={port} user={SUPERUSER} sslmode=disable options='-c wal_sender_timeout=300s'"
        options = (f"--slot={wire_name(member)}", "--checkpoint=fast", "--no-manifest", "--no-password")
        arguments = ("pg_basebackup", f"--pgdata={self.new}", f"--dbname={source}", *options)
        await self._programs.run(Command(prefix, arguments, self.work, {"PGPASSWORD": password}, local_ports=(port,)))
        async with local_session(port, password) as session:
            await Spool(self.new, self._programs.owner).inherit(session)
        await trio.to_thread.run_sync(self._mark_standby, self.new)
        await trio.to_thread.run_sync(self.publish)

    async def rewind(self, prefix: Path, password: str, port: int) -> None:
        """Make a standby of a former primary that was shut down, by undoing what the member at this port lacks.

        An interrupted pg_rewind leaves unusable files, so there is no data directory until it has succeeded.
        """
        await trio.to_thread.run_sync(self._withdraw)
        source = f"--source-server=host=127.0.0.1 port={port} user={SUPERUSER} dbname=postgres sslmode=disable"
        arguments = ("pg_rewind", f"--target-pgdata={self.new}", source, "--no-ensure-shutdown")
        await self._programs.run(Command(prefix, arguments, self.work, {"PGPASSWORD": password}, local_ports=(port,)))
        await trio.to_thread.run_sync(self._mark_standby, self.new)
        await trio.to_thread.run_sync(self.publish)

    def _withdraw(self) -> None:
        self.begin()
        self.data.rename(self.new)
        sync_path(self.work)

    def demote(self) -> None:
        """Make a standby of a former primary whose successor has all of its WAL. Blocks."""
        self._mark_standby(self.data)
        sync_path(self.data)

    def begin(self) -> None:
        """Create the member's directories, and delete an unfinished data directory. Blocks."""
        make_passage(self.folder)
        self._programs.give(self.work)
        remove_tree(self.new)

    def publish(self) -> None:
        """Make the new directory, whose files must be synced, the data directory. Blocks."""
        sync_path(self.new)
        self.new.rename(self.data)
        for folder in (self.work, self.folder, self.folder.parent, self.folder.parent.parent):
            sync_path(folder)

    def _mark_standby(self, data: Path) -> None:
        descriptor = os.open(data / "standby.signal", os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            if (owner := self._programs.owner) is not None:
                os.fchown(descriptor, owner, owner)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def prepare_start(self, configuration: str) -> None:
        """Make the directory ready for a new process. No other process may run on it. Blocks."""
        give_volume(self.work, self._programs.owner)
        (self.data / "postmaster.pid").unlink(missing_ok=True)  # its pid means nothing in another sandbox
        self.write("pg_hba.conf", HBA)
        self.write("postgresql.conf", configuration)

    def write(self, name: str, text: str) -> None:
        """Replace a configuration file. An unchanged one is left alone, because the disk may be full. Blocks."""
        path, new = self.conf / name, self.conf / f"{name}.new"
        if path.exists() and path.read_bytes() == text.encode():
            return
        self.conf.mkdir(exist_ok=True)
        self.conf.chmod(0o755)
        new.write_text(text)
        new.chmod(0o644)
        new.rename(path)

    def server_command(self, prefix: Path, port: int, password: str, upstream_port: int) -> Command:
        files = (f"--config-file={self.conf / 'postgresql.conf'}", f"--hba-file={self.conf / 'pg_hba.conf'}")
        arguments = ("postgres", "-D", str(self.data), "-p", str(port), *files)
        environment = {"PGPASSWORD": password}  # for `primary_conninfo`
        return Command(
            prefix, arguments, self.work, environment, (self.conf,), port, (upstream_port,), self.folder / "lock"
        )
