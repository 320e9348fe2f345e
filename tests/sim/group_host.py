"""One Raft group on a simulated node: the real Group over the node's log store and snapshot store.

It follows `consensus/replica/host.py` for each `GroupOutput`, with the agenda instead of trio and threads: send, write,
then `written`; save, then `snapshot_saved`; compact; pull. A write takes the disk's time, and the process may die at
its start or at any effect within it.
"""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from hashlib import blake2b
from math import inf

from consensus.fsm.state_transfer import FOREIGN
from consensus.groups.state import GroupState
from consensus.ledger.clone_checks import fenced_error
from consensus.ledger.ledger_state import LedgerState
from consensus.log.disk import NoSpace
from consensus.log.log_records import GroupWrite
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.raft.messages import RAFT, EntryKind, Envelope
from consensus.raft.outputs import Outgoing, ReadReady, Refusal
from consensus.replica.epochs import LEDGER_GROUP, epoch_number, epoch_of
from consensus.replica.group import Group
from consensus.replica.group_effects import Fenced, GroupOutput, ProposalOutcome, SaveSnapshot
from consensus.replica.host import ROUND_TRIP_EVERY_S, ROUND_TRIP_S_MAX
from consensus.replica.pull import Pull, PullAnswer, PulledChunk, PullRequest, SnapshotChunkRequest
from mesh.errors import DiskError, FreecloudError, UnavailableError
from mesh.names import MeshId, NodeId
from tests.sim.checkers.recovered import HeldLog
from tests.sim.group_config import group_config
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.oracle import Oracle
from tests.sim.raft_witness import RaftWitness
from tests.sim.rpc import Rpc
from tests.sim.steps import Step
from tests.sim.stored_parts import Copy, Stored
from tests.sim.world import World

MESH = MeshId("simulatedmeshsimulatedmesh")
RETRY_S = 0.5
"""How soon a write that found the disk full is tried again."""

COPY_S = 1.0

DYING_S = 0.1
"""From a failed write to the end of the process; until then its timers fire and its mail comes."""

NOTHING = GroupOutput(
    send=(), write=None, save=None, compact_to=0, pull=None, outcomes=(), reads=(), events=(), applied_to=0
)

Settle = Callable[[int, bytes | None], None]
"""(index, result or None) at the end of a proposal."""


@lru_cache(maxsize=4096)
def through_codec(envelope: Envelope) -> Envelope:
    """The message as the other side decodes it."""
    return RAFT.decode(RAFT.encode(envelope), Envelope)


class Seated(ABC):
    """One life's part in one group. Who makes one gives it what is declared below, and then calls `_begin`.

    Args:
        oracle: The group's own.
        changed: Called when the state was applied further or another one leads.
        number: The group's.
    """

    store: LogStore
    snapshots: SnapshotStore
    seats: dict[int, Seated]
    """All that share these two, by number."""
    parts: dict[str, Stored]
    group: Group
    _epoch_found: int

    def __init__(
        self,
        world: World,
        host: Host,
        rpc: Rpc,
        oracle: Oracle,
        names: Mapping[NodeId, str],
        changed: Callable[[], None],
        number: int,
    ) -> None:
        self._world, self._host, self._rpc, self._oracle, self._names = world, host, rpc, oracle, names
        self._changed = changed
        self.name, self.number = host.name, number
        suffix = "" if number == LEDGER_GROUP else f"/{number}"
        self.life = f"{host.name}.{host.lives}{suffix}"
        self.calls = "ledger" if number == LEDGER_GROUP else f"group{suffix}"
        """What the names of its methods begin with."""
        self._copy_method = f"part.copy{suffix}"
        self._label = host.name + suffix  # in the trace
        self._witness = RaftWitness(world, self._label, self.life, oracle, names)
        self._rng = random.Random(f"{world.options.seed}:life:{self.life}")
        self._stall_s = group_config(world.options, host.name).stall_s
        self._encode_share = world.options.encode
        self._is_fetching = self._is_read_only = False
        self._foreign: set[NodeId] = set()  # who has another history than the one that a file is wanted of
        self._tokens = 0
        self._proposals: dict[int, Settle] = {}
        self._reads: dict[int, Callable[[bool], None]] = {}
        self._pulls_waiting: list[tuple[PullRequest, Callable[[object], None]]] = []
        self._sources: Sequence[NodeId] = []
        self._slept_at = self._measured_at = self.now()

    def _begin(self) -> None:
        self.seats[self.number] = self
        self._seen: tuple[int, NodeId | None, bool] = (self.state.applied, None, False)
        self.due = self.group.next_deadline()  # as of the last `perform`: whoever changes the group, performs
        self._rpc.register(f"{self.calls}.pull", self._serve_pull)
        self._rpc.register(self._copy_method, self._serve_copy)

    @property
    @abstractmethod
    def state(self) -> LedgerState | GroupState:
        """As far as it is applied here."""

    @abstractmethod
    def sources(self) -> Sequence[NodeId]:
        """Whom the committed log is asked of."""

    def helpers(self) -> Sequence[NodeId]:
        """Who may bring a request to the leader."""
        return self.sources()

    def holders(self) -> Sequence[NodeId]:
        """Whom the file of a part is asked of."""
        return self.sources()

    @abstractmethod
    def _note_fetched(self) -> None:
        """No file is wanted any more."""

    def epoch(self) -> int:
        """The epoch of this node's log; a log that was never written to is of the first."""
        group: Group | None = getattr(self, "group", None)  # it applies what the disk has while it is being made
        return max(1, self._epoch_found if group is None else group.epoch)

    def now(self) -> float:
        return self._host.clock.monotonic()

    def has_lease(self) -> bool:
        """Whether reads here need not ask, as a node tells its SQL sessions (`query.channel.lease`).

        Its clock goes on while the machine sleeps, and this one does not: what was proved before that is void.
        """
        until = self.group.lease_until
        began_at = until - group_config(self._world.options).raft.lease_s
        return self.now() < until and began_at > self._host.clock.slept_at and self.state.is_in_sync

    # --- inputs -----------------------------------------------------------------------------------------------

    def receive(self, envelope: Envelope) -> None:
        """A Raft message arrived over a link."""
        if self.group.receive(self.now(), envelope):
            self.perform()
        else:
            self._check_nothing_left(envelope)

    def _check_nothing_left(self, after: object) -> None:
        """The host does not look then. A snapshot may have become due, for that is a question of time; it can wait."""
        left = self.group.take_output()
        if left.save is not None:
            self._save_later(left.save)
        assert replace(left, save=None) == replace(NOTHING, applied_to=left.applied_to), f"{after} left {left}"

    def link_closed(self, peer: str) -> None:
        self.group.peer_link_closed(self.now(), node_id(peer))
        self.perform()

    def wake(self) -> None:
        """It is time, or was: a loop that stood still for long gives up leadership."""
        now = self.now()
        if now - max(self.group.next_deadline(), self._slept_at) > self._stall_s:
            self.group.step_down(now, "this node's loop stood still")
        self._slept_at = now
        if now - self._measured_at >= ROUND_TRIP_EVERY_S:
            self._measured_at = now
            self.group.set_round_trip(self._round_trip_s())
        if said := self.group.beat(now):
            self._send([Outgoing(to, said.envelope) for to in said.to])
            self._check_nothing_left("a leader at rest")
            self.due = self.group.next_deadline()
        else:
            self.group.tick(now)
            self.perform()

    def _round_trip_s(self) -> float:
        """To the farthest voter; one that seems to be away does not count."""
        voters = [self._names[voter] for voter in self.group.configuration.all_voters()]
        trips = [self._world.network.round_trip_s(self._host.name, name) for name in voters if name != self._host.name]
        return max((trip for trip in trips if trip < ROUND_TRIP_S_MAX), default=0.0)

    def catch_up(self) -> None:
        """Somebody speaks of whom this copy knows nothing."""
        self.group.catch_up(self.now())
        self.perform()

    def refresh_sources(self) -> None:
        """Tell the group whom the committed log may be asked of, if those are others now."""
        sources = self.sources()
        if sources != self._sources:
            self._sources = sources
            self.group.set_sources(self.now(), sources)
            self.perform()

    def is_linked(self, peer: str) -> bool:
        """What the kernel would say: the peer's process runs, and the paths are open."""
        network, name = self._world.network, self._host.name
        return (
            self._world.hosts[peer].process is not None and network.is_open(name, peer) and network.is_open(peer, name)
        )

    def propose(self, *proposals: tuple[bytes, Settle]) -> list[Refusal | None]:
        """Append these together as the leader; what is refused of them, and why."""
        tokens = range(self._tokens + 1, self._tokens + 1 + len(proposals))
        self._tokens += len(proposals)
        payloads = {token: payload for token, (payload, _) in zip(tokens, proposals, strict=True)}
        refused = self.group.propose(self.now(), payloads)
        for token, (_, settle) in zip(tokens, proposals, strict=True):
            if token not in refused:
                self._proposals[token] = settle
        taken = [payload for token, payload in payloads.items() if token not in refused]
        self._world.reached(self._host, Step.APPENDED, taken)
        self.perform()
        self._world.reached(self._host, Step.SENT, taken)
        return [refused.get(token) for token in tokens]

    def read(self, done: Callable[[bool], None], *, is_direct: bool = False) -> None:
        """A linearizable read; `done(True)` once the state is new enough."""
        self._tokens += 1
        self._reads[self._tokens] = done
        (self.group.read_directly if is_direct else self.group.read)(self.now(), self._tokens)
        self.perform()

    # --- recovery -----------------------------------------------------------------------------------

    def rank(self) -> tuple[int, bool, int, int, str]:
        """How far its log reaches, as `consensus.ledger.recovery` compares survivors."""
        term, index = self.group.log.last_entry()
        return (self.group.epoch, self.state.is_complete, term, index, node_id(self._host.name))

    def held(self) -> HeldLog:
        """What its disk holds."""
        mirror = self.group.log
        entries = mirror.entries(mirror.base + 1, mirror.last)
        kinds = {entry.index: "normal" if entry.kind is EntryKind.NORMAL else "raft's own" for entry in entries}
        return HeldLog(mirror.base, {entry.index: (entry.term, kinds[entry.index]) for entry in entries})

    def announce_epoch(self, number: int) -> None:
        """Note that an epoch of this number is about to be opened."""
        self.group.reserve_epoch(number)
        self.perform()

    def open_epoch(self, held: Mapping[str, HeldLog]) -> None:
        """Go on alone, by an operator's decision."""
        before, is_complete = self.group.status().epoch, self.state.is_complete
        epoch = self.group.recover(self.now(), epoch_number(before) + 1)
        if isinstance(epoch, Refusal):
            self._world.note(self._label, "recover", epoch.reason)
            return
        if not is_complete:
            for branch in self._oracle.branches.values():
                branch.replicas.unlike_to = branch.tables.unlike_to = inf
        kept = self._oracle.recovered(before, epoch, self._host.name, held)
        self._world.note(self._label, "recover", f"epoch {epoch_number(epoch)}", index=kept)
        self._note_opened()
        self.perform()

    def _note_opened(self) -> None:  # noqa: B027 - it means more for the ledger alone
        """An epoch is being opened from this memory."""

    # --- duties -----------------------------------------------------------------------------------------------

    def perform(self) -> None:
        """Carry out what the group wants done, in as many outputs as that takes."""
        if self.group.is_leader:
            if settled := self.group.take_outcomes():
                self._observe(self.group.machine.applied)
                self._settle(settled)
        elif (write := self.group.take_write()) is not None:
            self._write_later(write)
        while self._perform_one().has_more:
            pass
        self.due = self.group.next_deadline()

    def _perform_one(self) -> GroupOutput:
        self._send(self.group.take_messages())
        output = self.group.take_output()
        self._send(output.send)
        for event in output.events:
            self._note(event)
        if output.write is not None:
            self._write_later(output.write)
        if output.save is not None:
            self._save_later(output.save)
        if output.compact_to:
            self._compact(output.compact_to)
        if output.pull is not None:
            self._pull(output.pull)
        self._look_for_copy()
        self._observe(output.applied_to)
        self._settle(output.outcomes)
        for read in output.reads:
            done = self._reads.pop(read.token, None)
            if done is not None:
                done(isinstance(read, ReadReady))
        return output

    def _settle(self, ends: Sequence[ProposalOutcome]) -> None:
        for settled in ends:
            settle = self._proposals.pop(settled.token, None)
            if settle is not None:
                settle(settled.index, settled.result)

    def _send(self, said: Sequence[Outgoing]) -> None:
        for outgoing in said:
            if outgoing.to in self._names:
                envelope = outgoing.envelope
                if self._rng.random() < self._encode_share:
                    envelope = through_codec(envelope)
                self._world.network.send(self._host.name, self._names[outgoing.to], envelope)

    def _observe(self, applied: int) -> None:
        seen = (applied, self.group.leader, self.group.is_leader)
        if seen == self._seen:
            return
        if applied != self._seen[0]:
            status = self.group.status()
            self._oracle.branch(status.epoch).replicas.commit(self.life, status.commit)
            self._world.note(self._label, "apply", term=status.term, index=applied)
            self._answer_pulls()
        self._seen = seen
        self._note_moved()

    def _note_moved(self) -> None:
        self._changed()

    def _note(self, event: object) -> None:
        if isinstance(event, Fenced):
            self._world.end(self._host, fenced_error(event))
        else:
            self._witness.see(event, self.group.status())

    # --- the disk ---------------------------------------------------------------------------------------------

    def _disk_delay(self) -> float:
        stalled = max(0.0, self._host.stalled_until - self._world.agenda.now)
        return stalled + self._rng.expovariate(1.0 / self._world.options.disk_delay_s)

    def _write_later(self, write: GroupWrite) -> None:
        self._world.later(self._host, self._disk_delay(), lambda: self._write(write))

    def _write(self, write: GroupWrite) -> None:
        if self._host.stalled_until > self._world.agenda.now:
            self._write_later(write)
            return
        try:
            self.store.write([write])
        except NoSpace:
            self._set_read_only("the disk is full")
            self._world.later(self._host, RETRY_S, lambda: self._write(write))
            self.perform()
            return
        except DiskError as error:
            self._disk_failed(error)
            return
        proposals = (entry.payload for entry in write.entries if entry.kind is EntryKind.NORMAL)
        self._world.reached(self._host, Step.WRITTEN if self.group.is_leader else Step.REPLICATED, proposals)
        self._send(self.group.take_acknowledgements())
        if not self.group.written(self.now()):
            self._check_nothing_left(write)
        if self.store.wants_spare:
            self._world.later(self._host, self._disk_delay(), self._make_spare)
        self._shed()
        self._check_space()

    def _shed(self) -> None:
        for number, index in self.store.new_stragglers().items():
            if number in self.seats:
                self.seats[number].group.compact_early(index)
                self.seats[number].perform()

    def _disk_failed(self, error: DiskError) -> None:
        for seat in self.seats.values():
            seat.group.disk_failed(self.now())
        self._world.end(self._host, error, after_s=DYING_S)

    def _set_read_only(self, why: str, *, has_reserve: bool = False) -> None:
        """All groups, for they have one log; this one's output is the caller's to take."""
        for seat in self.seats.values():
            if seat is self or why or seat._is_read_only:
                seat._is_read_only = bool(why)
                seat.group.set_read_only(self.now(), why, has_reserve=has_reserve)
                if seat is not self:
                    seat.perform()

    def _make_spare(self) -> None:
        if self.store.wants_spare:
            try:
                self.store.make_spare()
            except DiskError as error:
                self._disk_failed(error)

    def _check_space(self) -> None:
        """Avoid leadership while the reserve is in use, and look again until it is whole."""
        if self.store.low_space and not self.store.restore_space():
            self._set_read_only("the disk is full", has_reserve=True)
            self._world.later(self._host, RETRY_S, self._check_space)
        else:
            self._set_read_only("")
        self.perform()

    def _save_later(self, save: SaveSnapshot) -> None:
        self._world.later(self._host, self._disk_delay(), lambda: self._save(save))

    def _save(self, save: SaveSnapshot) -> None:
        if save.meta.index <= self.state.applied:
            digest = blake2b(save.payload, digest_size=32).digest()
            self._oracle.saves(self.life, epoch_of(save.meta.term), save.meta.index, digest)
        try:
            for part in self.parts.values():
                part.checkpoint()
            self.snapshots.save(self.number, save.meta, save.payload)
        except NoSpace:
            self.group.snapshot_not_saved(self.now(), save.meta)
        else:
            self._world.note(self._label, "snap", index=save.meta.index)
            self.group.snapshot_saved(self.now(), save.meta)
        self.perform()

    def _compact(self, index: int) -> None:
        try:
            self.store.compact(self.number, index)
        except NoSpace:
            self._world.note(self._label, "no space", "for a compaction")  # the next one includes it
        else:
            self._world.later(self._host, 0.0, self._shed)

    # --- the file of a part, as `consensus.fsm.state_transfer` brings it ----------------------------------------------

    def _look_for_copy(self) -> None:
        if self._lacking() is not None and not self._is_fetching:
            self._is_fetching = True
            self._fetch_copy()

    def _lacking(self) -> Stored | None:
        return next((part for part in self.parts.values() if part.required_entry is not None), None)

    def _fetch_copy(self) -> None:
        """Ask around, until nothing is wanted."""
        part = self._lacking()
        if part is None:
            self._is_fetching = False
            self._note_fetched()
            self.group.resume(self.now())
            self.perform()
            self._changed()
            return

        def answered(response: object | None) -> None:
            if isinstance(response, Copy):
                received = part.receive()
                received.write(response.read(0, response.size_bytes))
                try:
                    part.prepare(received)()
                except NoSpace:
                    answered(None)
                    return
                self._world.note(self._label, "part", f"a copy up to {part.applied}", index=self.state.applied)
                self._fetch_copy()
            elif response == FOREIGN:
                self._foreign.add(source)
                if self._foreign.issuperset(self.holders()):
                    self._note(Fenced(f"entry {part.required_entry} was given up"))
                self._world.later(self._host, RETRY_S, self._fetch_copy)
            else:
                self._world.later(self._host, RETRY_S, self._fetch_copy)

        source = self._rng.choice(self.holders() or [node_id(self._host.name)])
        self._rpc.call(
            self._names[source], self._copy_method, (part.name, *(part.required_entry or ())), COPY_S, answered
        )

    def _serve_copy(self, source: str, request: object, answer: Callable[[object], None]) -> None:
        name, index, term = request  # type: ignore[misc]
        part = self.parts[name]  # type: ignore[has-type]
        if part.required_entry is not None or part.applied < index:  # type: ignore[has-type]
            answer(None)
        else:
            answer(part.copier()() if part.has(index, term) else FOREIGN)  # type: ignore[has-type]

    # --- pulling ----------------------------------------------------------------------------------------------

    def _pull(self, pull: Pull) -> None:
        def answered(response: object | None) -> None:
            if isinstance(response, PullAnswer | PulledChunk):
                self.group.pull_answered(self.now(), pull.number, response)
            else:
                code = response.stable_code if isinstance(response, FreecloudError) else "unreachable"
                self.group.pull_failed(self.now(), pull.number, code)
            self._note_pulled()

        self._rpc.call(self._names[pull.to], f"{self.calls}.pull", pull.request, pull.timeout_s, answered)

    def _note_pulled(self) -> None:
        self.perform()

    def _is_worth_waiting(self, found: PullAnswer) -> bool:
        return not (found.entries or found.use_snapshot)

    def _serve_pull(self, source: str, request: object, answer: Callable[[object], None]) -> None:
        if isinstance(request, SnapshotChunkRequest):
            try:
                answer(self.group.serve_chunk(self.now(), request))
            except UnavailableError as error:
                answer(error)
            self.perform()
            return
        assert isinstance(request, PullRequest)
        try:
            found = self.group.serve_pull(self.now(), request, node_id(source))
        except UnavailableError as error:
            answer(error)
            return
        if not (request.wait_ms and self._is_worth_waiting(found)):
            answer(found)
            return
        waiting = (request, answer)
        self._pulls_waiting.append(waiting)
        self._world.later(self._host, request.wait_ms / 1000, lambda: self._answer_pull(waiting))

    def _answer_pulls(self) -> None:
        for waiting in list(self._pulls_waiting):
            self._answer_pull(waiting)

    def _answer_pull(self, waiting: tuple[PullRequest, Callable[[object], None]]) -> None:
        if waiting not in self._pulls_waiting:
            return
        self._pulls_waiting.remove(waiting)
        request, answer = waiting
        try:
            answer(self.group.serve_pull(self.now(), request))
        except FreecloudError as error:
            answer(error)
