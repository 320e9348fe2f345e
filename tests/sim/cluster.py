"""All nodes of a run together: how the mesh comes about, and what is asked of it as a whole."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from consensus.ledger.ledger_entries import (
    LEDGER,
    AddInvite,
    Admit,
    ChangeMember,
    CreateMesh,
    Done,
    Entry,
    ForPart,
    Proposal,
    PutApiToken,
    PutRelease,
    PutSecret,
    RemoveMember,
    RemoveSecret,
    RevokeApiToken,
)
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Invite, KeyGeneration, KeyShare, Member, MeshRecord, Release
from consensus.ledger.voters import voter_count
from consensus.replica.epochs import LEDGER_GROUP
from mesh.names import NodeId
from query.store.entries import PART as SQL_PART
from storage.index import index_rules
from storage.index.index_entries import FILES, DeleteObject, PutObject
from tests.sim.all_groups import AllGroups
from tests.sim.checkers.liveness import CoreView
from tests.sim.checkers.violation import Violation
from tests.sim.checkers.witness import ABSENT
from tests.sim.client import Answer, Clients
from tests.sim.core_choice import is_quorum
from tests.sim.group_host import MESH
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import member, node_id
from tests.sim.network import CALM
from tests.sim.node import Node
from tests.sim.node_consensus import FOUNDER
from tests.sim.options import Options
from tests.sim.oracle import Branch, Oracle
from tests.sim.workloads.apps import APPS
from tests.sim.workloads.registers import ADDRESS
from tests.sim.workloads.tokens import PRESENT
from tests.sim.world import World

INVITE = "bootstrap"
INVITE_LIFE_MS = 7 * 24 * 3600 * 1000
PROPOSE_S = 5.0
ZONES = "abc"
LABELS = ((), (("disk", "ssd"),), (("disk", "hdd"),), (("disk", "ssd"),))


class Cluster:
    """One mesh in one world."""

    def __init__(self, options: Options) -> None:
        names = [f"n{number}" for number in range(1, options.nodes + 1)]
        self.oracle = Oracle()
        self.names: dict[NodeId, str] = {node_id(name): name for name in names}
        self.world = World(options, names, self._start)
        self.world.doubtful = self.doubtful
        self.clients = Clients(self.world)
        self.groups = AllGroups(self.world, self.oracle, self._newest)
        self.world.groups_bear = self.groups.bear

    def _start(self, world: World, host: Host) -> Node:
        return Node(world, host, self.oracle, self.names, founder=host.name == FOUNDER and host.lives == 1)

    def node(self, name: str) -> Node | None:
        """The running process of this host."""
        process = self.world.hosts[name].process
        assert process is None or isinstance(process, Node)
        return process

    # --- bootstrap --------------------------------------------------------------------------------------------

    def bootstrap(self, bound_s: float) -> None:
        """Found the mesh, let everyone join by an invite and the voters be chosen, in calm weather."""
        world = self.world
        world.network.options = CALM
        for host in world.hosts.values():
            world.start(host)
        self._wait(bound_s, "the founder to lead", lambda: self._founder().agreeing.group.is_leader)
        self._found()
        self._wait(bound_s, "the mesh to be founded", lambda: self._founder().state.mesh is not None)
        self._agree(bound_s, RemoveMember(node_id(FOUNDER), "to begin anew"), "member.last")
        self._agree(bound_s, AddInvite(self._invite(), INVITE_LIFE_MS))
        for name in world.hosts:
            if name != FOUNDER:
                self._agree(bound_s, Admit(INVITE, self._member(name), ()))
        for app in APPS:
            self._agree(bound_s, PutRelease(Release(app, 1, f"{1:064x}", 1000, b"", "", 0, ()), 2))
        self._wait(bound_s, "everyone to join and the voters to be chosen", self._is_complete)
        world.network.options = world.options.network

    def _founder(self) -> Node:
        founder = self.node(FOUNDER)
        assert founder is not None, "nobody dies in the bootstrap"
        return founder

    def _found(self) -> None:
        founder = self._founder()
        me = node_id(FOUNDER)
        keys = tuple(
            KeyGeneration(purpose, 1, 0, (KeyShare(purpose, 1, me, b"sealed"),), retire=False)
            for purpose in ("gossip", "data")
        )
        now_ms = self.world.hosts[FOUNDER].clock.wall_ms()
        myself = replace(self._member(FOUNDER), seen_alive=True, joined_ms=now_ms)
        entry = CreateMesh(MeshRecord(MESH, 1, 1, now_ms), myself, keys)
        (refusal,) = founder.agreeing.propose(
            (LEDGER.encode(Proposal(me, b"", 0, 0, entry)), lambda index, result: None)
        )
        assert refusal is None, "the founder leads"

    def _invite(self) -> Invite:
        return Invite(INVITE, bytes(32), 50, 0, node_id(FOUNDER), True, (), used_by=(), voided=False)

    def _member(self, name: str) -> Member:
        node = self.node(name)
        assert node is not None
        number = int(name[1:])
        joined = member(name, may_vote=number <= self._eligible(), boot=node.agreeing.boot)
        joined = replace(joined, feature_level=self.world.options.feature_level)
        if not self.world.options.follow_apps:
            return joined
        return replace(joined, zone=ZONES[number % len(ZONES)], labels=LABELS[number % len(LABELS)])

    def _eligible(self) -> int:
        """Groups move only where there is a choice: so as many as there can be without the voters becoming more."""
        options = self.world.options
        if not options.slots or options.is_of_files or options.voters == 2:
            return options.voters
        return max(count for count in range(options.nodes + 1) if voter_count(count) <= options.voters)

    def _agree(self, bound_s: float, entry: Entry, refusal: str = "") -> None:
        answers: list[Answer] = []
        self._founder().propose(entry, PROPOSE_S, answers.append)
        self._wait(bound_s, f"{type(entry).__name__} to be agreed", lambda: bool(answers))
        if answers[0].outcome is not (Outcome.REFUSED if refusal else Outcome.DONE) or refusal not in answers[0].text:
            raise Violation("liveness", f"in calm weather {type(entry).__name__} ended as {answers[0]}")

    def _is_complete(self) -> bool:
        founder = self._founder()
        status = founder.agreeing.group.status()
        if status.configuration.is_joint or len(status.configuration.voters) != self.world.options.voters:
            return False
        nodes = [node for name in self.world.hosts if (node := self.node(name)) is not None]
        return all(node.state.applied >= status.commit - 2 for node in nodes) and len(
            founder.state.active_members()
        ) == len(nodes)

    def _wait(self, bound_s: float, what: str, done: Callable[[], bool]) -> None:
        agenda = self.world.agenda
        if not done() and not agenda.run_until(agenda.now + bound_s, done):
            raise Violation("liveness", f"in calm weather, {bound_s:.0f} s were too short for {what}")

    # --- asked in the end -------------------------------------------------------------------------------------

    def doubtful(self) -> frozenset[str]:
        """Hosts whose memory was lost, and that the ledger has not made whole members again.

        Beside whose home a copy runs may lose its own yet: of the two the copy may be the one that stays.
        """
        newest = self._newest()
        doubtful = set()
        for name in self.world.suspects:
            node = self.node(name)
            known = None if newest is None else newest.members.get(node_id(name))
            is_whole = known is not None and not known.relearn and node is not None and known.boot == node.agreeing.boot
            if not is_whole or name in self.world.copies:
                doubtful.add(name)
        return frozenset(doubtful)

    def missing_for_quorum(self, core: frozenset[str]) -> frozenset[str]:
        """Voters outside the core without whom some configuration that a node of the core goes by has no quorum."""
        missing: set[str] = set()
        doubtful = self.doubtful()
        for name in sorted(core):
            for voters in self._in_force(name):
                if not is_quorum(core - doubtful, voters):
                    missing |= voters - core
        return frozenset(missing)

    def majority_is_lost(self, core: frozenset[str]) -> bool:
        """True if a configuration in force has too many voters whose memory is gone: only `recover` helps then."""
        doubtful = self.doubtful()
        return any(not is_quorum(core - doubtful, voters) for name in sorted(core) for voters in self._in_force(name))

    def _in_force(self, name: str) -> tuple[frozenset[str], ...]:
        """The sets of voters that this node goes by, unless its epoch was given up."""
        node = self.node(name)
        return () if node is None or node.epoch() < max(self.oracle.branches) else node.configurations()

    def _newest(self) -> LedgerState | None:
        nodes = [node for name in self.world.hosts if (node := self.node(name)) is not None]
        newest = max(nodes, key=lambda node: (node.epoch(), node.state.applied, node.state.is_in_sync), default=None)
        return None if newest is None else newest.state

    def core_views(self, core: frozenset[str]) -> list[CoreView]:
        """What each node of the core looks like now."""
        return [view for name in sorted(core) if (view := self._view(name)) is not None]

    def _view(self, name: str) -> CoreView:
        node = self.node(name)
        if node is None:
            return CoreView(name, False, "", 0, 0, b"", 0)
        status = node.agreeing.group.status()
        leader = "" if status.leader is None else self.names[status.leader]
        return CoreView(
            name,
            node.agreeing.group.is_leader,
            leader,
            status.term,
            node.state.applied,
            node.state.digest(),
            node.waiting(),
        )

    def gossip_views(self, core: frozenset[str]) -> dict[str, dict[str, str]]:
        """Whom each node of the core sees how; only members that have a machine."""
        return {name: node.gossip.states() for name in sorted(core) if (node := self.node(name)) is not None}

    def tables_of(self, core: frozenset[str]) -> set[bytes]:
        """All that the SQL tables hold, at each node of the core."""
        return {node.agreeing.parts[SQL_PART].content() for name in core if (node := self.node(name)) is not None}

    def final_state(self) -> LedgerState:
        """What all have agreed on in the end."""
        newest = self._newest()
        assert newest is not None, "the core runs"
        return newest

    def undo_what_was_given_up(self) -> int:
        """Requests whose answers rest on what only a lost majority held, refusals too; returns how many there are."""
        named = self._named_groups()
        given_up = [
            operation
            for operation in self.clients.history.operations
            if operation.outcome in (Outcome.DONE, Outcome.REFUSED)
            and (
                operation.group not in named
                or self.oracle.of(operation.group).is_given_up(operation.epoch, operation.revision)
            )
        ]
        for operation in given_up:
            operation.undo()
        return len(given_up)

    def _named_groups(self) -> list[int]:
        """The ledger's own, and those that it names in the end: one whose founding was given up has gone with that."""
        return [LEDGER_GROUP, *(record.number for record in self.final_state().directory.groups.values())]

    def place_writes(self) -> None:
        """Give each write the index at which the agreed log holds its first effect: what its answer could not know.

        A retry is answered with the index of the retry; an unknown write has no index at all.
        """
        places: dict[tuple[str, str], int] = {}
        for number in self._named_groups():
            places |= self._first_effects(self.oracle.of(number).newest)
        for operation in self.clients.history.of_kind("write"):
            index = places.get((operation.key, operation.argument))
            if index is not None:
                operation.revision = index
            elif operation.outcome is Outcome.DONE:
                raise Violation("committed", f"write {operation.number} was acknowledged and is nowhere in the log")

    def _first_effects(self, present: Branch) -> dict[tuple[str, str], int]:
        """Key and value of every write in the agreed log, with the index of the first one that was done.

        No value is written twice to one key, and nothing is removed twice.
        """
        found: dict[tuple[str, str], int] = {}
        for index in sorted(present.results):
            agreed = present.log.entries[index]
            if agreed.kind != "normal" or not isinstance(LEDGER.decode(present.results[index]), Done):
                continue
            match LEDGER.decode(agreed.payload, Proposal).entry:
                case PutSecret(secret=secret):
                    found.setdefault((secret.name, secret.ciphertext.decode()), index)
                case RemoveSecret(name=name):
                    found.setdefault((name, ABSENT), index)
                case ChangeMember(node_id=subject, addresses=(value,)):
                    found.setdefault((ADDRESS + self.names[subject], value), index)
                case PutApiToken(token=token):
                    found.setdefault((token.token_id, PRESENT), index)
                case RevokeApiToken(token_id=token_id):
                    found.setdefault((token_id, ABSENT), index)
                case ForPart(part=index_rules.PART, payload=payload):
                    match FILES.decode(payload):
                        case PutObject(bucket=name, etag=value):
                            found.setdefault((name, value), index)
                        case DeleteObject(bucket=name):
                            found.setdefault((name, ABSENT), index)
                case _:
                    pass
        return found
