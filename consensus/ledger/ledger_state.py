"""The state machine of the cluster state.

`apply` is deterministic: it uses no clock, randomness, environment or node-local state. It never raises because of an
entry's content; a refusal is a result, identical on every replica. It does raise on an entry that this version cannot
read, which stops the node instead of skipping the entry.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable, Mapping
from contextlib import AbstractContextManager
from types import MappingProxyType

from consensus.fsm.part_batch import PartBatch
from consensus.fsm.parts import CHECK, GaplessPart, Part, StoredPart
from consensus.groups.directory import Directory
from consensus.layout.state import LayoutState
from consensus.ledger import apply_credentials, apply_members
from consensus.ledger.apply_table import APPLY
from consensus.ledger.features.alerts import AlertsState
from consensus.ledger.features.autoscale import AutoscaleState
from consensus.ledger.features.domains import DomainsState
from consensus.ledger.features.hosted import HostedState
from consensus.ledger.features.moves import MovesState
from consensus.ledger.features.packages import PackagesState
from consensus.ledger.features.ports import PortsState
from consensus.ledger.features.postgres import PostgresState
from consensus.ledger.features.runs import Runs
from consensus.ledger.features.services import ServicesState
from consensus.ledger.features.sites import SitesState
from consensus.ledger.features.sleep import SleepState
from consensus.ledger.features.standalone import StandaloneState
from consensus.ledger.features.traffic import TrafficState
from consensus.ledger.features.vault import VaultState
from consensus.ledger.features.volumes import VolumesState
from consensus.ledger.ledger_entries import (
    ABOUT_MEMBERS,
    LEDGER,
    CreateMesh,
    Done,
    Entry,
    ForPart,
    Noop,
    OpenSession,
    Proposal,
    RegisterBoot,
    RemoveApp,
    RemoveMember,
    Result,
    TransferAccess,
    encode_result,
)
from consensus.ledger.ledger_facts import (
    LEDGER_LIMITS,
    SNAPSHOT,
    Context,
    Facts,
    LedgerLimits,
    PartSnapshot,
    Snapshot,
    SnapshotWithParts,
    from_snapshot,
    refused,
    to_snapshot,
)
from consensus.ledger.records import (
    ApiToken,
    App,
    Assignment,
    Invite,
    KeyGeneration,
    LogReset,
    Member,
    MeshRecord,
    Out,
    Release,
    SecretRecord,
    Session,
)
from consensus.ledger.sessions import cached_result, store_result
from consensus.raft.messages import EntryKind, LogEntry, ReplicaMark
from consensus.replica.group_effects import Unfinished
from mesh.errors import DamagedError, ProtocolError, UpgradeNeeded
from mesh.names import NodeId

WITHOUT_SESSION = frozenset({Noop, OpenSession, CreateMesh})
WITHOUT_PROPOSER = frozenset({Noop, CreateMesh})


class LedgerState:
    """The cluster state at one log index. Reads need no I/O, and only `apply` and `restore` change it.

    Args:
        limits: Must be the same on every replica of a mesh.
        parts: Additional, newly created sub-state-machines; this object owns them.
    """

    def __init__(self, limits: LedgerLimits = LEDGER_LIMITS, parts: Iterable[Part] = ()) -> None:
        self.layout = LayoutState()
        """The storage layout: which nodes hold each partition."""
        self.directory = Directory()
        """The list of the object index's Raft groups."""
        self.runs = Runs(lambda: self._facts)
        """Release commands, cron runs and restarts of apps."""
        self.alerts = AlertsState(lambda: self._facts)
        self.autoscale = AutoscaleState(lambda: self._facts)
        self.domains = DomainsState()
        """The public names of apps, and their certificate orders."""
        self.hosted_part = HostedState(lambda: self._facts)
        self.hosted = self.hosted_part.nodes
        """The active members that run in a provider's container."""
        self.packages = PackagesState(lambda: self._facts)
        self.postgres = PostgresState(lambda: self._facts)
        self.moves = MovesState(lambda: self._facts, self.runs, self.postgres)
        self.ports = PortsState(lambda: self._facts, self.moves.is_stopped_by_user, self.run)
        self.sites = SitesState(lambda: self._facts)
        self.sleep = SleepState(lambda: self._facts, self.hosted)
        self.services = ServicesState(lambda: self._facts, self.hosted_part)
        self.standalone = StandaloneState(lambda: self._facts, self.hosted)
        self.traffic = TrafficState(lambda: self._facts, self.hosted)
        self.vault = VaultState(lambda: self._facts)
        self.volumes = VolumesState(lambda: self._facts)
        self._parts = {part.name: part for part in (*self._own_parts(), *parts)}
        self._facts = Facts(limits)
        self._apply = dict(APPLY)  # a copy, so that event reporting can wrap the functions
        self.applied = 0
        """The index of the last applied entry; 0 before the first."""
        self.members_at = 0
        """The last index at which the members may have changed."""
        self.change_count = 0
        """A local counter of changes to anything other than the file-backed sub-state-machines."""
        self.members = MappingProxyType(self._facts.members)
        """All members, including removed ones, which stay as tombstones."""
        self._decoded: dict[bytes, Proposal] = {}  # decoded proposals that are not yet applied, by payload
        self.stored_parts = {name: part for name, part in self._parts.items() if isinstance(part, StoredPart)}
        """The file-backed sub-state-machines, by name."""
        self._gapless = [part for part in self._parts.values() if isinstance(part, GaplessPart)]
        self._batch = PartBatch()
        self._ahead: list[StoredPart] = list(self.stored_parts.values())  # their files may be ahead or missing

    def _own_parts(self) -> tuple[Part, ...]:
        return (
            self.runs,
            self.autoscale,
            self.alerts,
            self.layout,
            self.directory,
            self.domains,
            self.hosted_part,
            self.vault,
            self.services,
            self.sleep,
            self.standalone,
            self.traffic,
            self.sites,
            self.packages,
            self.ports,
            self.volumes,
            self.postgres,
            self.moves,
        )

    def cache_decoded(self, proposals: Mapping[bytes, Proposal]) -> None:
        """Cache proposals that this node decoded as leader, so that `apply` need not decode them again."""
        self._decoded.update(proposals)

    def batch(self) -> AbstractContextManager[None]:
        """Return a context in which applied Raft entries share one transaction per SQLite file that they change."""
        return self._batch

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        """Apply the committed entry at this index, and return the encoded `Result`.

        Args:
            index: One above `applied`. Raft-internal entries go through `advance` instead.
            term: The entry's term, used only to identify the entry.
            payload: An encoded `Proposal`.

        Raises:
            UpgradeNeeded: A newer version wrote the entry; this node must stop.
            ProtocolError: The payload is invalid. It was validated before it was appended, so memory or disk is corrupt
                and this node must stop.
        """
        assert index > self.applied, f"entry {index} was applied already, up to {self.applied}"
        proposal: Proposal | None
        if not self._decoded:
            proposal = LEDGER.decode(payload, Proposal)
        elif (proposal := self._decoded.pop(payload, None)) is None:
            proposal = LEDGER.decode(payload, Proposal)
            self._decoded.clear()  # another leader's entry, so the cached ones may never commit
        try:
            result = self._apply_once(proposal, Context(index, term, proposal.time_ms, proposal.proposer))
        except Unfinished:
            self._decoded[payload] = proposal
            raise
        self.applied = index
        if self._ahead:
            self._check_parts()
        return result

    def advance(self, index: int) -> None:
        """Advance the applied index past a Raft-internal entry, such as a no-op or a configuration."""
        self.change_count += 1  # a new leader or new voters: rare, and a watcher may be waiting for it
        self.applied = max(self.applied, index)
        if self._ahead:
            self._check_parts()

    def boots_in(self, entries: Iterable[LogEntry]) -> dict[LogEntry, ReplicaMark]:
        """Find the node startups recorded in these unapplied Raft entries, so Raft can already reject stale peers.

        Startups that applying would refuse are left out. Raises as `apply`.
        """
        trial = Facts(self._facts.limits)
        trial.members.update(self.members)
        boots = {}
        for logged in entries:
            if logged.kind is not EntryKind.NORMAL:
                continue
            proposal = LEDGER.decode(logged.payload, Proposal)
            if isinstance(entry := proposal.entry, RegisterBoot):
                context = Context(logged.index, logged.term, proposal.time_ms, proposal.proposer)
                if is_done(apply_members.register_boot(trial, entry, context)):
                    boot = entry.boot
                    boots[logged] = ReplicaMark(entry.node_id, boot.store_id, boot.counter, boot.nonce)
        return boots

    @property
    def is_complete(self) -> bool:
        """Whether entries can be applied: False while a state machine's SQLite file must be fetched from a peer."""
        return all(part.required_entry is None for part in self.stored_parts.values())

    @property
    def has_files(self) -> bool:
        """Whether any sub-state-machine has data in a SQLite file, which a snapshot's recipient must also fetch."""
        return any(part.applied or part.required_entry for part in self.stored_parts.values())

    def accept_data_loss(self, term: int) -> None:
        """Accept data loss in a forced recovery: stop waiting for peers' copies of missing SQLite files.

        Applying continues from Raft term `term` with the local data; see `StoredPart.accept_data_loss`.
        """
        for part in self.stored_parts.values():
            if part.required_entry is not None:
                part.accept_data_loss(term)

    @property
    def gap_term(self) -> int:
        return max([part.gap_term for part in self._gapless], default=0)

    def restore_gap(self, terms: Container[int]) -> None:
        for part in self._gapless:
            part.restore_gap(terms)

    @property
    def needs_maintenance(self) -> bool:
        """Whether any sub-state-machine's SQLite file must be fetched from a peer or needs a WAL checkpoint."""
        for part in self.stored_parts.values():  # noqa: SIM110 (asked after each change)
            if part.required_entry is not None or part.needs_checkpoint:
                return True
        return False

    @property
    def is_in_sync(self) -> bool:
        """Whether each sub-state-machine's SQLite file is at the applied Raft index, neither ahead nor missing."""
        return not self._ahead

    def note_fetched(self) -> None:
        """Recheck whether the SQLite files match the applied Raft index, after missing ones were downloaded.

        Applying an entry also rechecks this, but an idle cluster applies none.
        """
        self._check_parts()

    def _check_parts(self) -> None:
        self._ahead = [part for part in self._ahead if part.required_entry or part.is_ahead(self.applied)]

    def _apply_once(self, proposal: Proposal, context: Context) -> bytes:
        if type(proposal.entry) in WITHOUT_SESSION:
            return encode_result(self.run(proposal.entry, context))
        sessions = self._facts.sessions
        result = cached_result(sessions, proposal)
        if result is None:
            result = encode_result(self.run(proposal.entry, context))
            store_result(sessions, proposal, result, context.index)
        return result

    def run(self, entry: Entry, context: Context) -> Result:
        """Apply an entry that has passed duplicate detection; called by `apply`."""
        kind = type(entry)
        if kind in ABOUT_MEMBERS:
            self.members_at = context.index
        if kind not in WITHOUT_PROPOSER:
            proposer = self._facts.active(context.proposer)
            if proposer is None or not proposer.trusted:
                return refused("proposer", "only a trusted member proposes", context.proposer)
        if self.moves.by_app and (held := self.moves.check_entry(entry)):
            return held
        if self.ports.releases and (taken := self.ports.check_entry(entry)):
            return taken
        if isinstance(entry, ForPart):
            if entry.part not in self._parts:
                raise UpgradeNeeded(f"the cluster state contains unknown data {entry.part!r}", hint="upgrade this node")
            if old := apply_credentials.old_key_refusal(self._facts, entry.key_generation):
                return old
            if entry.payload == CHECK:
                self._batch.end()  # commit first, so that all nodes digest the same state
            elif entry.part in self.stored_parts:
                self._batch.begin(self.stored_parts[entry.part])
                return self._parts[entry.part].run(entry.payload, context)
            elif entry.part in (self.hosted_part.name, self.services.name):
                self.members_at = context.index
            self.change_count += 1
            return self._parts[entry.part].run(entry.payload, context)
        self.change_count += 1
        result = self._apply[kind](self._facts, entry, context)
        if isinstance(entry, RemoveApp) and is_done(result):
            apply_credentials.withdraw_app(self._facts, entry.name)
            self.runs.remove_app(entry.name)
            self.autoscale.remove_app(entry.name)
            self.moves.remove_app(entry.name)
            self.postgres.remove_app(entry.name)
            self.ports.prune()
        elif isinstance(entry, TransferAccess) and is_done(result):
            self.domains.transfer(entry.app, entry.successor, context.index)
        elif isinstance(entry, RemoveMember) and is_done(result):
            self.hosted_part.forget(entry.node_id)
            self.standalone.forget(entry.node_id)
            self.volumes.forget(entry.node_id)
            self.postgres.forget(entry.node_id)
        return result

    def snapshot(self) -> bytes:
        """Serialize the whole state canonically, so that equal states give equal bytes."""
        mine = to_snapshot(self._facts, self.applied)
        parts = [PartSnapshot(name, part.snapshot(self.applied)) for name, part in sorted(self._parts.items())]
        held = tuple(part for part in parts if part.payload)
        return SNAPSHOT.encode(SnapshotWithParts(mine, held) if held else mine)

    def check(self, payload: bytes) -> None:
        """Validate a snapshot without changing the state.

        Raises:
            DamagedError: The payload is not a valid snapshot.
            UpgradeNeeded: A newer version wrote it.
        """
        _, held = self._read_snapshot(payload)
        for name, part in self._parts.items():
            part.check(held.get(name, b""))

    def restore(self, payload: bytes) -> None:
        """Replace the state with a snapshot.

        Raises:
            DamagedError: The snapshot is invalid, or a state file contradicts it; nothing is changed.
            UpgradeNeeded: A newer version wrote it.
        """
        message, held = self._read_snapshot(payload)
        for name, part in self._parts.items():
            part.restore(held.get(name, b""))
        self._facts = from_snapshot(message, self._facts.limits)
        self.members = MappingProxyType(self._facts.members)
        self.applied = self.members_at = message.applied
        self.change_count += 1
        self._ahead = list(self.stored_parts.values())
        self._check_parts()

    def _read_snapshot(self, payload: bytes) -> tuple[Snapshot, Mapping[str, bytes]]:
        """Decode a snapshot into the core tables and each sub-state-machine's payload."""
        try:
            decoded: object = SNAPSHOT.decode(payload)
        except ProtocolError as error:
            raise DamagedError("invalid snapshot of the cluster state", why=str(error)) from error
        parts = decoded.parts if isinstance(decoded, SnapshotWithParts) else ()
        message = decoded.ledger if isinstance(decoded, SnapshotWithParts) else decoded
        if not isinstance(message, Snapshot):
            raise DamagedError("invalid snapshot of the cluster state", why=f"it is a {type(message).__name__}")
        held = {part.name: part.payload for part in parts}
        if unknown := held.keys() - self._parts.keys():
            raise UpgradeNeeded(f"the cluster state contains unknown data {min(unknown)!r}", hint="upgrade this node")
        return message, held

    def digest(self) -> bytes:
        """Return a 32-byte hash of the state, which is equal on all replicas at the same index."""
        return hashlib.blake2b(self.snapshot(), digest_size=32).digest()

    @property
    def mesh(self) -> MeshRecord | None:
        return self._facts.mesh

    @property
    def invites(self) -> MappingProxyType[str, Invite]:
        return MappingProxyType(self._facts.invites)

    @property
    def keys(self) -> MappingProxyType[tuple[str, int], KeyGeneration]:
        return MappingProxyType(self._facts.keys)

    @property
    def apps(self) -> MappingProxyType[str, App]:
        return MappingProxyType(self._facts.apps)

    @property
    def releases(self) -> MappingProxyType[tuple[str, int], Release]:
        return MappingProxyType(self._facts.releases)

    @property
    def assignments(self) -> MappingProxyType[str, Assignment]:
        return MappingProxyType(self._facts.assignments)

    @property
    def outs(self) -> MappingProxyType[NodeId, Out]:
        return MappingProxyType(self._facts.outs)

    @property
    def log_resets(self) -> MappingProxyType[NodeId, LogReset]:
        return MappingProxyType(self._facts.log_resets)

    @property
    def tokens(self) -> MappingProxyType[str, ApiToken]:
        return MappingProxyType(self._facts.tokens)

    @property
    def secrets(self) -> MappingProxyType[str, SecretRecord]:
        return MappingProxyType(self._facts.secrets)

    @property
    def sessions(self) -> MappingProxyType[bytes, Session]:
        return MappingProxyType(self._facts.sessions)

    def part(self, name: str) -> Part:
        """Return the sub-state-machine with this name."""
        return self._parts[name]

    def active_members(self) -> dict[NodeId, Member]:
        """Return the members that have not been removed."""
        return {node_id: member for node_id, member in self._facts.members.items() if self._facts.active(node_id)}

    def newest_key(self, purpose: str) -> KeyGeneration | None:
        return self._facts.newest_key(purpose)


def is_done(result: Result) -> bool:
    """Return whether the entry succeeded, as opposed to being refused."""
    return isinstance(result, Done)
