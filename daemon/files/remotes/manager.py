"""Copies file chunks to remotes (external storage buckets), reads them back, and collects progress reports.

Only a remote's keepers, the nodes that can decrypt its credential, contact it; other nodes read through them. The first
running keeper in its vault entry is the active one, with part-time nodes last, and the others serve only reads. If two
are active for a moment, they may copy a chunk twice, and each lists the remote again when it sees the other.
"""

from __future__ import annotations

import json
import random
from contextlib import suppress
from dataclasses import replace
from math import inf

import trio

from consensus.groups.service import Groups
from consensus.ledger.features.vault import VaultEntry
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.documents.remotes import Remote, RemoteProgress
from daemon.files.remotes.folders import FolderTasks
from daemon.files.remotes.messages import FETCH, RECORD, REPORT, RemoteAnswer, RemoteRequest
from daemon.files.remotes.process import RemoteProcess
from daemon.files.remotes.progress import progress_of, without_keeper
from daemon.files.remotes.records import Records, RemoteRecord, read_records
from daemon.files.remotes.source import MeshSource
from mesh.errors import DamagedError, FreecloudError, MissingError, UnavailableError
from mesh.names import NodeId
from scheduler.bundles.transfer import BundleExchange
from scheduler.providers.remote_entries import entry_of
from storage.chunks.chunks import name_of
from storage.maintenance.remote_copies import RemoteCopies
from storage.objects.service import Files
from storage.replication.replicator import ChunkReplicator

REPORT_S = 5.0
REPORT_EVERY_S = 30.0
"""Each node asks the active keepers this often, so that `status` can warn without waiting for them."""

SETTLE_S = 0.2
"""A busy mesh signals many changes a second."""


class _Kept:
    """An external storage bucket in which this node keeps extra copies of file chunks, through a child process.

    It exists only on nodes that can decrypt the bucket's credential, and is replaced when the credential or that set of
    nodes changes.
    """

    def __init__(
        self,
        core: NodeCore,
        files: Files,
        groups: Groups,
        copies: ChunkReplicator,
        record: RemoteRecord,
        entry: VaultEntry,
    ) -> None:
        self.identity = _identity(record, entry)
        job = {"job": "remote", "kind": record.kind, "settings": record.settings, "prefix": record.prefix}
        job |= {"name": entry.name, "header": core.ledger.state.vault.header.hex(), "entry": entry.encrypted.hex()}
        self.process = RemoteProcess(core, job)
        self.copies = RemoteCopies(
            self.process,
            MeshSource(core, files, groups, copies),
            cap_bytes=record.cap_bytes,
            sweep_after_s=core.config.limits.remote_sweep_after_s,
            note=lambda kind, text: core.events.add(kind, f"remote {record.name}: {text}"),
            rng=random.SystemRandom(),
        )
        self.ended = trio.Event()
        self.scope = core.tasks.start("remote copies", self._run)
        self._running: list[NodeId] = []
        self._activated, self._working = trio.Event(), trio.CancelScope()

    def set_keepers(self, running: list[NodeId], me: NodeId) -> None:
        if set(running) - set(self._running) and self.copies.plan.is_listed:
            self.copies.plan.invalidate_inventory()
        self._running = running
        if running[0] == me:
            self._activated.set()
        elif self._activated.is_set():
            self._working.cancel()
            self._activated, self._working = trio.Event(), trio.CancelScope()

    async def _run(self) -> None:
        if self.ended.is_set():  # this is a restart
            self.ended, self._working = trio.Event(), trio.CancelScope()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.process.run)
                while True:
                    working = self._working
                    await self._activated.wait()
                    with working:
                        await self.copies.run()
        finally:
            self.ended.set()


class Manager:
    def __init__(
        self, core: NodeCore, files: Files, groups: Groups, copies: ChunkReplicator, bundles: BundleExchange
    ) -> None:
        self._core = core
        self._bundles = bundles
        self._folders: FolderTasks | None = None
        self._files = files
        self._groups = groups
        self._copies = copies
        self._me = core.identity.node_id
        self._records: Records = {}
        self._read_from: object = None
        self._unreadable = ""
        self._kept: dict[str, _Kept] = {}
        self._ending: list[_Kept] = []
        self._reports: dict[str, tuple[object, RemoteProgress]] = {}  # with the keeper and revision that each is of
        core.tasks.start("remote settings", self._follow)
        core.tasks.start("remote reports", self._poll)

    def refresh(self) -> None:
        """Start and stop this node's work, to match the cluster state and the running keepers."""
        state = self._core.ledger.state
        if (secret := state.secrets.get(RECORD)) != self._read_from:
            try:
                self._records, self._read_from, self._unreadable = read_records(self._core), secret, ""
            except (MissingError, DamagedError) as error:
                self._unreadable = f"cannot read the list of remotes: {error}"
        self._copies.outside = self.fetch if self._records else None
        self._reports = {name: report for name, report in self._reports.items() if name in self._records}
        wanted = {name: record for name, record in self._records.items() if self._me in self._keepers(record.entry)}
        self._ending = [kept for kept in self._ending if not kept.ended.is_set()]
        for name, kept in list(self._kept.items()):
            if name not in wanted or kept.identity != _identity(wanted[name], state.vault.entries[wanted[name].entry]):
                kept.scope.cancel()
                self._ending.append(self._kept.pop(name))
        for name, record in wanted.items():
            if name not in self._kept:
                self._kept[name] = _Kept(
                    self._core, self._files, self._groups, self._copies, record, state.vault.entries[record.entry]
                )
            self._kept[name].copies.plan.set_cap(record.cap_bytes - state.standalone.size_bytes(name))
            self._kept[name].set_keepers(self._running(record.entry), self._me)
        if self._folders is None and self._kept and (state.standalone.nodes or state.standalone.unused):
            self._folders = FolderTasks(self._core, self._bundles, self._room_bytes)
        if self._folders is not None:
            self._folders.refresh({name: kept.process for name, kept in self._kept.items()})

    def _room_bytes(self, name: str) -> int:
        """Return the space that a remote's cap leaves beside its chunks."""
        record = self._records.get(name)
        return record.cap_bytes - (self._progress(record)["used_bytes"] or 0) if record else 0

    async def _follow(self) -> None:
        wait = self._core.change_signal.reader()
        while True:
            self.refresh()
            await wait(trio.current_time() + REPORT_S if self._unreadable else inf)
            await trio.sleep(SETTLE_S)

    def _keepers(self, entry_name: str) -> tuple[NodeId, ...]:
        vault = self._core.ledger.state.vault
        return vault.keepers_of(vault.entries[entry_name]) if entry_name in vault.entries else ()

    def _running(self, entry_name: str) -> list[NodeId]:
        members = self._core.ledger.state.members
        keepers = sorted(self._keepers(entry_name), key=lambda each: members[each].is_part_time)
        return [each for each in keepers if observed(self._core, each).state in ("alive", "suspect")]

    # --- reading ----------------------------------------------------------------------------------------------

    async def fetch(self, name: bytes, deadline: float, failed: set[str]) -> bytes | None:
        """Read a chunk from any remote, through its keepers. See `storage.replication.outside.Outside`."""
        records = [record for record in self._records.values() if record.name not in failed]
        for position, record in enumerate(records):
            until = _share(deadline, len(records) - position)  # a remote that hangs must leave time for the next
            keepers = self._running(record.entry)
            for turn, keeper in enumerate(keepers):
                request, keeper_until = RemoteRequest(record.name, name), _share(until, len(keepers) - turn)
                try:
                    answer = await self._core.peers.call(keeper, FETCH, request, deadline=keeper_until)
                except FreecloudError as error:
                    if error.stable_code == "remote.no-chunk":
                        break
                    continue
                if name_of(answer.content) == name:
                    return answer.content
            else:
                failed.add(record.name)
        return None

    async def serve_fetch(self, request: RemoteRequest, deadline: float) -> RemoteAnswer:
        self.refresh()
        if request.remote not in self._kept or len(request.chunk) != 32:
            raise UnavailableError("this node is not a keeper of the remote", code="vault.not-keeper")
        return RemoteAnswer(await self._kept[request.remote].copies.read(request.chunk, deadline=deadline))

    # --- reports ----------------------------------------------------------------------------------------------

    async def describe(self) -> list[Remote]:
        """Describe all remotes, with fresh reports of their keepers."""
        with suppress(UnavailableError):  # without a quorum this node's copy is shown
            await self._files.indexes.refresh_ledger()
        self.refresh()
        if self._unreadable:
            raise UnavailableError(self._unreadable, hint="try again, or use another node")
        await self._ask_keepers()
        members, described = self._core.ledger.state.members, list[Remote]()
        for record in self._records.values():
            running = self._running(record.entry)
            remote: Remote = {**record.describe(), **self._progress(record), "keepers": []}
            if remote["used_bytes"] is not None:
                remote["used_bytes"] += self._core.ledger.state.standalone.size_bytes(record.name)
            for each in self._keepers(record.entry):
                is_up, is_active = each in running, running[:1] == [each]
                remote["keepers"].append({"id": each, "name": members[each].name, "up": is_up, "active": is_active})
            described.append(remote)
        return described

    def warnings(self) -> list[str]:
        found = [self._unreadable, *(self._progress(record)["warning"] for record in self._records.values())]
        return [text for text in found if text]

    async def wait_stopped(self, name: str, index: int) -> None:
        """Wait, for a few seconds at most, until the running keepers have ended their work on a removed remote."""
        request, deadline = RemoteRequest(name, index=index), trio.current_time() + REPORT_S
        for keeper in self._running(entry_of(name)):
            with suppress(FreecloudError):  # it stops when it learns of the removal
                await self._core.peers.call(keeper, REPORT, request, deadline=deadline)

    async def serve_report(self, request: RemoteRequest, deadline: float) -> RemoteAnswer:
        await self._core.ledger.wait_index(request.index, deadline=deadline)
        self.refresh()
        for ending in self._ending:
            await ending.ended.wait()
        kept = self._kept.get(request.remote)
        progress = progress_of(request.remote, kept.copies) if kept else without_keeper("starting")
        return RemoteAnswer(json.dumps(progress).encode())

    def _progress(self, record: RemoteRecord) -> RemoteProgress:
        name, running = record.name, self._running(record.entry)
        what = f"remote {name} cannot be used"
        if record.entry not in self._core.ledger.state.vault.entries:
            advice = f"run `freecloud storage remote rotate {name}`"
            return without_keeper("no-credential", f"{what}: the vault has no credential for it; {advice}")
        advice = f"add one with `freecloud vault allow {record.entry} --on NODE`"
        if not self._keepers(record.entry):
            return without_keeper("no-keeper", f"{what}: it has no keeper; {advice}")
        members = self._core.ledger.state.members
        if not running and all(members[each].is_part_time for each in self._keepers(record.entry)):
            return without_keeper("keeper-down")  # no warning, because copying resumes when a keeper wakes
        if not running:
            return without_keeper("keeper-down", f"{what}: none of its keepers is running; start one, or {advice}")
        if running[0] == self._me and name in self._kept:
            return progress_of(name, self._kept[name].copies)
        reporter, progress = self._reports.get(name, (None, None))
        return progress if progress and reporter == self._reporter(record) else without_keeper("starting")

    def _reporter(self, record: RemoteRecord) -> object:
        entry = self._core.ledger.state.vault.entries.get(record.entry)
        return self._running(record.entry)[:1], entry and entry.revision

    async def _poll(self) -> None:
        while True:
            while not self._records:
                await self._core.change_signal.wait_after(self._core.change_signal.count)
                await trio.sleep(2 * SETTLE_S)
            await self._ask_keepers()
            await trio.sleep(REPORT_EVERY_S)

    async def _ask_keepers(self) -> None:
        deadline = trio.current_time() + REPORT_S

        async def ask(record: RemoteRecord, keeper: NodeId) -> None:
            reporter = self._reporter(record)
            request = RemoteRequest(record.name, index=self._core.ledger.state.applied)
            try:
                answer = await self._core.peers.call(keeper, REPORT, request, deadline=deadline)
                progress: RemoteProgress = json.loads(answer.content)
            except FreecloudError as error:
                member = self._core.ledger.state.members[keeper]
                why = f"its keeper {member.name} did not report: {error.what}"
                text = None if member.is_part_time else f"the state of remote {record.name} is unknown: {why}"
                progress = without_keeper("keeper-down", text)
            self._reports[record.name] = reporter, progress

        async with trio.open_nursery() as nursery:
            for record in self._records.values():
                if (running := self._running(record.entry)) and running[0] != self._me:
                    nursery.start_soon(ask, record, running[0])


def _identity(record: RemoteRecord, entry: VaultEntry) -> object:
    return replace(record, cap_bytes=0), entry.revision


def _share(deadline: float, parts: int) -> float:
    """Return the end of the first of so many equal parts of the remaining time."""
    now = trio.current_time()
    return now + max(deadline - now, 0.0) / parts
