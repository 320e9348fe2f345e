"""Takes a sample of everything that this node measures: counters since the daemon started, and gauges."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf

import trio

from consensus.ledger.ledger import Ledger
from daemon.base.clock import wall_ms
from daemon.config.home import Home
from daemon.local.node_usage import CpuUse, memory_use
from daemon.monitoring.metrics.fields import BUCKETS, FINE_BUCKETS, SECONDS, USAGE_SECONDS, Key, node_key
from daemon.sql.database import Database
from daemon.sql.replica_secrets import role_of
from mesh.loop.allocator import memory_in_use
from scheduler.agent.runner import Runner
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.traffic import FINE_BOUNDS_S, STATUS_CLASSES
from scheduler.runtimes.capacity import node_quota
from scheduler.runtimes.runtime import RunFacts
from scheduler.runtimes.usage import read_usage
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.backlog import RepairBacklog
from storage.objects.service import Files

USAGE_EVERY_S = 0.4
"""The kernel's figures are read at most this often, however many clients are watching."""


class CpuMeter:
    """The CPU seconds of each replica since the daemon started, continued across restarts of the replica."""

    def __init__(self, started_ms: int) -> None:
        self._started_ms = started_ms
        self._runs: dict[str, tuple[str, float, float]] = {}  # run id, its last reading, the replica's total

    def add(self, replica_id: str, run: RunFacts, cpu_s: float) -> float:
        """Record a reading of a run and return the total of its replica."""
        run_id, last_s, total_s = self._runs.get(replica_id, ("", 0.0, 0.0))
        if run_id != run.run_id:
            is_adopted = not run_id and run.started_ms < self._started_ms
            last_s = cpu_s if is_adopted else 0.0
        total_s += max(0.0, cpu_s - last_s)
        self._runs[replica_id] = (run.run_id, cpu_s, total_s)
        return total_s

    def totals(self, replica_ids: Sequence[str]) -> dict[str, float]:
        """Return the totals of these replicas, and forget all others."""
        self._runs = {each: self._runs[each] for each in replica_ids if each in self._runs}
        return {replica_id: total_s for replica_id, (_, _, total_s) in self._runs.items()}


class Collector:
    """Samples a node's metrics from the kernel and from the counters of its apps, reverse proxy, SQL and file store."""

    def __init__(
        self,
        home: Home,
        ledger: Ledger,
        runner: Runner,
        ingress: Ingress,
        database: Database,
        files: Files,
        debts: RepairBacklog,
        chunks: LazyChunkStore,
    ) -> None:
        self._home = home
        self._ledger = ledger
        self._runner = runner
        self._traffic = ingress.accounts.traffic
        self._database = database
        self._files, self._debts, self._chunks = files, debts, chunks
        self._cpu = CpuMeter(wall_ms())
        self._node_cpu = CpuUse()
        self._statements = Counter({"": 0})  # by app
        self._usage: dict[Key, float] = {}
        self._usage_at = -inf
        self._reading = trio.Lock()

    async def sample(self) -> dict[Key, float]:
        """Return the current value of every counter and gauge."""
        async with self._reading:
            if trio.current_time() - self._usage_at >= USAGE_EVERY_S:
                self._usage = await self._read_usage()
                self._usage_at = trio.current_time()
        return {
            node_key(SECONDS): trio.current_time(),
            node_key(USAGE_SECONDS): self._usage_at,
            **self._usage,
            node_key("file_read"): self._files.read_bytes,
            node_key("file_written"): self._files.written_bytes,
            node_key("has_quorum"): int(self._ledger.leader is not None),
            node_key("raft_lag"): self._raft_lag(),
            **dict(self._read_statements()),
            **dict(self._read_traffic()),
        }

    def prune(self) -> None:
        """Forget the counters of removed apps and replicas."""
        state = self._ledger.state
        self._traffic.prune(lambda app, replica: replica in state.assignments if replica else app in state.apps)
        for app in [app for app in self._statements if app and app not in state.apps]:
            del self._statements[app]

    async def _read_usage(self) -> dict[Key, float]:
        replicas = self._runner.replicas()
        runs = {each.plan.replica_id: run for each in replicas if (run := each.run_facts) is not None}
        used = await trio.to_thread.run_sync(_read_runs, runs) if runs else {}
        for replica_id, (cpu_s, _) in used.items():
            self._cpu.add(replica_id, runs[replica_id], cpu_s)
        totals = self._cpu.totals([each.plan.replica_id for each in replicas])
        values: dict[Key, float] = {}
        for replica in replicas:
            app, replica_id = replica.plan.app, replica.plan.replica_id
            if replica_id in totals:
                values["app_cpu", app, replica_id, ""] = totals[replica_id]
            if replica_id in used:
                values["app_memory", app, replica_id, ""] = used[replica_id][1]
            if replica.disk_bytes is not None:
                values["app_disk", app, replica_id, ""] = replica.disk_bytes
        values.update((node_key(field), value) for field, value in self._read_node())
        return values

    def _read_node(self) -> Iterator[tuple[str, float]]:
        """Yield the node's figures. One that cannot be read, for lack of a file descriptor for example, is a gap."""
        quota = node_quota()
        if cpu := self._node_cpu.seconds(quota):
            yield from zip(("node_cpu_busy", "node_cpu_total"), cpu, strict=True)
        if memory := memory_use(quota):
            yield from zip(("node_memory_used", "node_memory_total"), memory, strict=True)
        yield "missing_copies", self._debts.missing_copies()
        with suppress(OSError):
            for name, folder in (("node_disk", self._home.root), ("node_data_disk", self._home.data_directory())):
                if folder is not None:
                    disk = os.statvfs(folder)
                    yield f"{name}_used", (disk.f_blocks - disk.f_bfree) * disk.f_frsize
                    yield f"{name}_total", (disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize
            yield "daemon_memory", memory_in_use()
            if (stored_bytes := self._chunks.stored_bytes()) is not None:
                yield "file_stored", stored_bytes

    def _raft_lag(self) -> int:
        """Count the committed entries that this node has not applied or, on the leader, that a follower lacks."""
        status = self._ledger.status()
        followers = [peer.match for peer in status.raft.progress] if status.raft is not None else []
        return max(0, status.commit - min([status.applied, *followers]))

    def _read_statements(self) -> Iterator[tuple[Key, float]]:
        if new := self._database.take_statements():
            apps = {role_of(app): app for app in self._ledger.state.apps}
            for role, count in new.items():
                self._statements[apps.get(role, "")] += count
        for app, count in self._statements.items():
            yield ("sql_statements", app, "", ""), count

    def _read_traffic(self) -> Iterator[tuple[Key, float]]:
        for (app, replica_id), counts in self._traffic.counts().items():
            for code, count in zip(STATUS_CLASSES, counts.classes, strict=True):
                if count:
                    yield ("requests", app, replica_id, code), count
            names = FINE_BUCKETS if counts.bounds is FINE_BOUNDS_S else BUCKETS
            for bucket, count in zip(names, counts.histogram, strict=True):
                if count:
                    yield ("latency", app, replica_id, bucket), count


def _read_runs(runs: dict[str, RunFacts]) -> dict[str, tuple[float, int]]:
    return {replica_id: used for replica_id, run in runs.items() if (used := read_usage(run)) is not None}
