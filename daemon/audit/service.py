"""Writes this node's entries of the audit log. A request never waits for that, and never fails because of it."""

from __future__ import annotations

import itertools
import json
import secrets
from functools import partial
from math import inf

import trio

from daemon.audit.copies import Copies
from daemon.audit.entries import ADMINS, OTHERS, SCHEMA, Entry
from daemon.audit.folding import Folding
from daemon.audit.segments import PART_BYTES, Segments
from daemon.cluster.core import NodeCore
from daemon.documents.audit import AuditEntry
from daemon.monitoring.export.service import Exports
from mesh.errors import FreecloudError
from mesh.rpc.server import RpcServer

FOLDER = "audit"

STARTED_AFTER_S = 0.5
"""A change that takes longer is also written before its end, so that it is on record if the node fails."""

PAUSE_S, RETRY_S = 0.05, 5.0
UNWRITTEN_MAX = 1_000
"""For each part, while the disk fails."""


class AuditLog:
    """This node's audit log: the requests that run, the entries that wait for the disk, and the stored ones."""

    def __init__(self, core: NodeCore, exports: Exports, server: RpcServer) -> None:
        self._core = core
        self._exports = exports
        self.segments = Segments(core.home.root / FOLDER, core.identity.derive_key("audit log"))
        self.copies = Copies(core, self.segments, server)
        self._folding = Folding()
        self._running: dict[int, tuple[float, Entry]] = {}  # by identity, each with the time to write it as started
        self._unwritten: dict[str, list[bytes]] = {part: [] for part in PART_BYTES}
        self._writing = trio.Lock()
        self._wake = trio.Event()
        self._numbers, self._run_id = itertools.count(), secrets.token_hex(4)
        self._error = ""
        self._lost = 0

    def begin(self, entry: Entry) -> None:
        if entry.part in (ADMINS, OTHERS, SCHEMA):
            self._running[id(entry)] = trio.current_time() + STARTED_AFTER_S, entry
            self._wake.set()

    def finish(self, entry: Entry) -> None:
        """Record a request that has ended. If it has started a job, wait for that job's outcome in the background."""
        if entry.job is not None:
            entry.outcome, entry.code = "started", ""
            self._core.tasks.start("audit of a deploy", partial(self._follow_job, entry), restarts=False)
            return
        self._running.pop(id(entry), None)
        if "dry_run" in entry.details and not entry.id:
            return
        if entry.id or self._folding.admit(entry, trio.current_time()):
            self._queue(entry)

    async def _follow_job(self, entry: Entry) -> None:
        job, entry.job = entry.job, None
        assert job is not None
        try:
            entry.note_answer(await job())
            entry.end("ok")
        except FreecloudError as error:
            entry.fail(error)
        self.finish(entry)

    def _queue(self, entry: Entry) -> None:
        entry.id = entry.id or f"{entry.at_ms:012x}{next(self._numbers) & 0xFFFFFF:06x}{self._run_id}"
        member = self._core.ledger.state.members.get(self._core.identity.node_id)
        document: AuditEntry = entry.document(member.name if member else self._core.identity.node_id)
        text = json.dumps(document, ensure_ascii=False, separators=(",", ":"))
        labels = (("kind", entry.kind), ("node", document["node"]), ("source", "audit"))
        self._exports.add_log_line(f"audit-{entry.id}-{entry.outcome}", entry.at_ms, text, labels)
        if len(self._unwritten[entry.part]) < UNWRITTEN_MAX:
            self._unwritten[entry.part].append(text.encode() + b"\n")
        else:
            self._lost += entry.count
        self._wake.set()

    async def run(self) -> None:
        """Write entries until cancelled, and then those that are left."""
        try:
            while True:
                self._wake = trio.Event()
                due_at = self._queue_due(trio.current_time())
                await self._write()
                await trio.sleep(RETRY_S if self._error else PAUSE_S)
                with trio.move_on_at(-inf if self._error else min(due_at, self._folding.ends_at)):
                    await self._wake.wait()
        finally:
            self._queue_due(inf)
            with trio.CancelScope(shield=True):
                await self._write()

    def _queue_due(self, now: float) -> float:
        """Queue the long requests and the counts that are due. Return when the next request will be."""
        for key, (due_at, entry) in list(self._running.items()):
            if due_at <= now:
                del self._running[key]
                if "dry_run" not in entry.details and self._folding.take_share(entry, trio.current_time()):
                    self._queue(entry)
        if self._folding.ends_at <= now:
            for entry in self._folding.end_window():
                self._queue(entry)
        return min((due_at for due_at, _ in self._running.values()), default=inf)

    async def flush(self) -> None:
        """Write everything that this node has recorded, including its counts so far, before the log is read."""
        for entry in self._folding.take_counts():
            self._queue(entry)
        await self._write()

    async def _write(self) -> None:
        async with self._writing:
            error = ""
            for part, lines in self._unwritten.items():
                if batch := lines[:]:
                    try:
                        grown = await trio.to_thread.run_sync(self.segments.add, part, batch)
                    except OSError as failure:
                        error = failure.strerror or str(failure)
                    else:
                        del lines[: len(batch)]
                        self.copies.send(grown)
            self._error = error

    def warnings(self) -> list[str]:
        found = self.copies.warnings()
        if self._error:
            found.append(f"cannot write the audit log on this node, so new entries wait in memory: {self._error}")
        if self._lost:
            found.append(f"the audit log lacks {self._lost} requests, which this node could not write in time")
        return found
