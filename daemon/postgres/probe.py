"""Asks a member's PostgreSQL process once a second whether it works, and how far its WAL is."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import trio

from daemon.base.changes import ChangeSignal
from daemon.base.clock import deadline_in
from daemon.postgres.barrier import OpenSession
from daemon.postgres.sessions import Session, connect_port
from mesh.errors import FreecloudError
from query.pgwire import requests
from scheduler.postgres.model import Report
from scheduler.replication.model import State

PROBE_EVERY_S, PROBE_S = 1.0, 3.0
STARTING_EVERY_S, UNSETTLED_EVERY_S = 0.1, 0.25

DISK_HANGS_S = 10.0
"""The time for which a primary may write or sync WAL without getting further."""

PROBE = """
SELECT pg_is_in_recovery(),
    CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
        ELSE pg_current_wal_flush_lsn() END - '0/0',
    pg_last_wal_replay_lsn() - '0/0',
    (SELECT status = 'streaming' AND now() - last_msg_receipt_time < current_setting('wal_receiver_timeout')::interval
        FROM pg_stat_wal_receiver),
    count(*) FILTER (WHERE backend_type = 'client backend' AND usename <> current_user),
    bool_or(wait_event IN ('WalWrite', 'WalSync', 'WalInitWrite', 'WalInitSync')),
    current_setting('synchronous_standby_names') <> '',
    bool_or(wait_event = 'SyncRep'),
    (SELECT max(flush_lsn) - '0/0' FROM pg_stat_replication WHERE sync_state <> 'async')
FROM pg_stat_activity
"""
"""A WAL receiver that hangs, as on a failing disk, goes on saying that it streams. A working one pings its sender."""


class Probe:
    """The health of one process.

    Args:
        patience: Multiplies the timeouts.
    """

    def __init__(self, member_id: str, port: int, open_session: OpenSession, patience: float) -> None:
        self._port, self._open_session, self._patience = port, open_session, patience
        self._pause = trio.CancelScope()
        self._moved_at = trio.current_time()  # when its WAL last grew, or nothing waited for the disk
        self.latest = Report(member_id, State.STARTING)
        self.answered = trio.Event()
        """Is set by the first answer."""
        self.sampled = ChangeSignal()
        self.unacknowledged_s = 0.0
        """The time for which this primary has had no replica, or its commits have waited for one that gets no WAL."""
        self._acknowledged, self._sampled_at = 0, trio.current_time()

    def hurry(self) -> None:
        """Ask again now."""
        self._pause.cancel()

    async def run(self) -> None:
        timeout_s = PROBE_S * self._patience
        while True:
            try:
                with trio.move_on_after(timeout_s) as limit:
                    async with self._open_session() as session:
                        await self._keep_asking(session, limit)
                why = f"timed out after {timeout_s:g} s"
            except (FreecloudError, trio.BrokenResourceError) as error:
                why = getattr(error, "what", "the connection was reset")
            problem = f"PostgreSQL does not answer: {why}" if self.answered.is_set() else ""
            self.latest = replace(self.latest, state=State.STARTING, is_streaming=False, problem=problem)
            await trio.sleep(STARTING_EVERY_S)

    async def _keep_asking(self, session: Session, limit: trio.CancelScope) -> None:
        while True:
            async with await connect_port(self._port) as stream:  # sessions outlive a hung postmaster
                await stream.send_all(requests.SSL_REQUEST)
                await stream.receive_some(1)
            self.latest = await self._ask(session)
            self.answered.set()
            self.sampled.notify()
            limit.deadline = inf
            is_settled = self.latest.is_primary or self.latest.is_streaming
            with trio.move_on_after(PROBE_EVERY_S if is_settled else UNSETTLED_EVERY_S) as self._pause:
                await trio.sleep_forever()
            limit.deadline = deadline_in(PROBE_S * self._patience)

    def _note_replicas(self, needs_replica: bool, is_waiting: bool, acknowledged: str | None, position: int) -> None:
        now, before = trio.current_time(), self._acknowledged
        self._acknowledged = max(before, int(acknowledged or 0))
        is_stuck = acknowledged is None or (is_waiting and before == self._acknowledged < position)
        if needs_replica and is_stuck:
            # A longer gap was a pause of this machine, after which the replicas need time to reconnect.
            self.unacknowledged_s += min(now - self._sampled_at, 2 * PROBE_EVERY_S)
        else:
            self.unacknowledged_s = 0.0
        self._sampled_at = now

    async def _ask(self, session: Session) -> Report:
        (row,) = await session.rows(PROBE)
        in_recovery, flushed, replayed, streams, connections, is_writing, has_replicas, is_waiting, acknowledged = row
        position, now = int(flushed or 0), trio.current_time()
        self._note_replicas(in_recovery == "f" and has_replicas == "t", is_waiting == "t", acknowledged, position)
        if in_recovery == "t" or is_writing != "t" or position != self.latest.position:
            self._moved_at = now
        hangs = now - self._moved_at >= DISK_HANGS_S * self._patience
        return Report(
            self.latest.member,
            State.RUNNING,
            is_primary=in_recovery == "f",
            is_streaming=streams == "t",
            position=position,
            replayed=int(replayed or 0) if in_recovery == "t" else position,
            connections=int(connections or 0),
            version=session.client.parameters.get("server_version", "").partition(" ")[0],
            problem="its disk does not complete writes" if hangs else "",
            has_failed=hangs,
        )
