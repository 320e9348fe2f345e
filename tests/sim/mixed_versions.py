"""A world in which some hosts run the version from before file storage, and the others the current one.

An old node is that commit's simulated node, with that commit's state machines, log and snapshots. The two versions
share no class of the product: a message is encoded by the sender's codec and decoded by the receiver's, and an upgraded
node reads its past from the simulated disk. The world, the clients and the oracle are the current ones.
"""

from __future__ import annotations

import atexit
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any, cast

from consensus.groups.liveness import Notice
from consensus.ledger.ledger_entries import Entry
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, Member
from consensus.proposals.read_indexes import LEASE_LEVEL
from daemon.cluster.rejoin import MemberSettings, member_update
from gossip.messages import Claim
from mesh import errors
from mesh.names import NodeId
from tests.old_versions import BEFORE_FILES, Beside, unpack
from tests.sim.all_groups import AllGroups
from tests.sim.checkers.gossip_signatures import Said
from tests.sim.client import Answer, Clients
from tests.sim.cluster import Cluster
from tests.sim.disk import ProcessDied
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.node import REGISTER_S, Node
from tests.sim.node_consensus import FOUNDER
from tests.sim.options import Options
from tests.sim.oracle import Oracle
from tests.sim.world import World

SHARED = ("tests.sim.checkers.violation", "tests.sim.client", "tests.sim.history")
"""What clients are told and what checkers raise; nothing of the product."""

CODECS = (
    ("consensus.raft.messages", "RAFT"),
    ("consensus.ledger.ledger_entries", "LEDGER"),
    ("consensus.replica.pull", "PULL"),
    ("gossip.messages", "GOSSIP"),
)

OLD_NAMES = {
    "consensus.ledger.ledger_entries": "consensus.ledger_entries",
    "consensus.log.log_store": "consensus.log_store",
    "consensus.replica.group": "consensus.group",
    "consensus.replica.pull": "consensus.pull",
    "mesh.link.methods": "mesh.methods",
}
"""Modules that the old program has under another name, keyed by the current name."""


class Program:
    """One of the two, as far as the other one has to do with it."""

    def __init__(self, module: Callable[[str], Any]) -> None:
        self.module = module
        self.node = module("tests.sim.node").Node
        self.level: int = module("daemon.version").FEATURE_LEVEL
        self.error = module("mesh.errors").FreecloudError
        self._rpc = module("tests.sim.rpc")
        self._told = module("tests.sim.proposing").Told
        self._methods = module("mesh.link.methods")
        self._codecs = [getattr(module(name), codec) for name, codec in CODECS]
        self._codec_of = {cls: number for number, codec in enumerate(self._codecs) for cls in codec.classes()}

    def has_said(self, message: object) -> bool:
        """Whether this is one of its own."""
        return type(message) in self._codec_of or isinstance(message, self._rpc.Call | self._rpc.Reply)

    def hear(self, said: Any, by: Program) -> Any:
        """What it makes of the bytes of something that the other one said; the simulator's own wrappings are copied."""
        if isinstance(said, by._rpc.Call):
            return self._rpc.Call(said.number, said.life, said.method, self.hear(said.request, by))
        if isinstance(said, by._rpc.Reply):
            return self._rpc.Reply(said.number, said.for_life, self.hear(said.response, by))
        if isinstance(said, by._told):
            return self._told(self.hear(said.answer, by), said.epoch)
        if isinstance(said, by.error):
            return self._methods.rebuilt(by._methods.failure_of(said)[1:])
        if said is None or isinstance(said, int | str):
            return said
        number = by._codec_of[type(said)]
        return self._codecs[number].decode(by._codecs[number].encode(said))


TODAY = Program(import_module)


@cache
def before_files() -> Program:
    """Loaded once in a process. Raises `NoHistory`."""
    folder = Path(tempfile.mkdtemp(prefix="fc-earlier-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    unpack(folder / "program", BEFORE_FILES)
    old = Beside(folder / "program", "before_files", SHARED)
    program = Program(lambda name: old.module(OLD_NAMES.get(name, name)))
    program.module("tests.sim.disk").ProcessDied = ProcessDied  # it is the world that catches it
    return program


class _OldHost:
    """A host as the old program sees it: the same platter, with the errors that this one knows."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def __getattr__(self, name: str) -> Any:
        return getattr(self._host, name)

    def new_disk(self, folder: str = "") -> Any:
        host = self._host
        return before_files().module("tests.sim.disk").SimDisk(host.platter, host.faults, host.rng, host.counts, folder)


class _OldState:
    """An old node's ledger as today's workloads and checkers read it: by way of its snapshot, whenever it has moved."""

    def __init__(self, old: Any, options: Options) -> None:
        self._old = old
        self._read = LedgerState(options.constants.ledger)

    @property
    def applied(self) -> int:
        return int(self._old.state.applied)

    def digest(self) -> bytes:
        return bytes(self._old.state.digest())

    def __getattr__(self, name: str) -> Any:
        if self._read.applied != self.applied:
            self._read.restore(self._old.state.snapshot())
        return getattr(self._read, name)


class OldNode(Node):
    """Hands everything on to a node of the old program; a `Node` only so that workloads take it for one."""

    def __init__(self, world: World, host: Host, oracle: Oracle, names: dict[NodeId, str], *, founder: bool) -> None:
        self._old = old = before_files().node(world, _OldHost(host), oracle, names, founder=founder)
        self._state = _OldState(old, world.options)
        self._me, self._names = node_id(host.name), names
        self.life, self.name, self.agreeing, self.gossip = old.life, old.name, old.agreeing, old.gossip
        for name in ("receive", "link_closed", "wake", "next_deadline", "read", "waiting"):
            setattr(self, name, getattr(old, name))
        old._rpc.register("ledger.relay", self._serve_relayed)

    @property
    def state(self) -> LedgerState:
        return cast(LedgerState, self._state)

    def start_mark(self) -> BootMark:
        boot = self.agreeing.boot
        return BootMark(boot.store_id, boot.counter, boot.nonce)

    def propose(self, entry: Entry, timeout_s: float, done: Callable[[Answer], None]) -> None:
        self._old.propose(before_files().hear(entry, TODAY), timeout_s, done)

    def _serve_relayed(self, source: str, relayed: Any, answer: Callable[[object], None]) -> None:
        """As its daemon did, which its simulated node had left out: it brings a request to the leader, once."""
        group, caller = self.agreeing.group, node_id(source)
        if group.is_leader or caller != relayed.proposer or group.leader is None or group.leader == caller:
            self._old.proposing.take(relayed.proposer, relayed.requests[0], answer)
        else:
            self._old._rpc.call(self._names[group.leader], "ledger.relay", relayed, REGISTER_S, answer)


class NewNode(Node):
    """Today's, with the two things that a daemon does because others may be older."""

    def __init__(self, world: World, host: Host, oracle: Oracle, names: dict[NodeId, str]) -> None:
        super().__init__(world, host, oracle, names, founder=False)
        self._is_telling = False
        self.agreeing.has_lease = partial(self._has_safe_lease, self.agreeing.has_lease)  # type: ignore[method-assign]

    def _has_safe_lease(self, has_lease: Callable[[], bool]) -> bool:
        """As `consensus.proposals.read_indexes`: old voters promise nothing."""
        return self.state.mesh is not None and self.state.mesh.feature_level >= LEASE_LEVEL and has_lease()

    def _register(self) -> None:
        """And then tell the ledger what this program can do, as `daemon.cluster.registration` does."""
        super()._register()
        me = self.state.active_members().get(self._me)
        if (
            me is not None
            and self._is_named
            and not self._is_telling
            and (change := member_update(me, MemberSettings()))
        ):
            self._is_telling = True
            self.propose(change, REGISTER_S, lambda answer: setattr(self, "_is_telling", False))


class _SaidByEither(Said):
    """Also checks the old program's claims, whose fields have other names."""

    def check_claim(self, observer: str, claim: Claim) -> None:
        super().check_claim(observer, claim if TODAY.has_said(claim) else TODAY.hear(claim, before_files()))


class _Witness(Oracle):
    """With what the old program's nodes ask of it."""

    def __init__(self) -> None:
        super().__init__()
        self.said = _SaidByEither()
        self._lives: set[str] = set()

    def takes(self, life: str) -> bool:
        """True for the first state machine that is made in a life; others only try whether a snapshot is whole."""
        is_first = life not in self._lives
        self._lives.add(life)
        return is_first


@contextmanager
def _as_todays_errors() -> Iterator[None]:
    """The world tells by the class of an error what a supervisor does about it."""
    try:
        yield
    except before_files().error as error:
        cls = next(getattr(errors, each.__name__) for each in type(error).__mro__ if hasattr(errors, each.__name__))
        raise cls(error.what, why=error.why, hint=error.hint, code=error.stable_code) from error


def _is_new(message: object) -> bool:
    """Whether it is about files or groups."""
    if isinstance(message, Notice) or getattr(message, "group", 0):
        return True
    return getattr(message, "method", "").startswith(("part.", "group"))


class MixedWorld(World):
    """Knows what is installed where; at first the old program everywhere."""

    def __init__(self, options: Options, names: list[str], start: Callable[[World, Host], Node]) -> None:
        super().__init__(options, names, start)
        self.programs = dict.fromkeys(names, before_files())
        self.crossed = 0  # messages that one program read of the other, datagrams aside
        self.ends: list[tuple[str, errors.FreecloudError]] = []  # whose process ended by itself, and for what

    def install(self, name: str, program: Program, *, down_s: float) -> None:
        """As an owner does: end it, install the other program, start it."""
        host = self.hosts[name]
        self.kill(host, "upgraded")
        host.runs.clear()  # the simulator's shims are objects of the program that made them
        self.programs[name] = program
        self.note(name, "install", f"feature level {program.level}")
        self.start_later(host, down_s)

    def later(self, host: Host, delay: float, action: Callable[[], None]) -> None:
        super().later(self.hosts[host.name], delay, action)

    def _arrive(self, source: str, target: str, message: object) -> None:
        program = self.programs[target]
        if _is_new(message):
            if program is not TODAY:
                return  # nobody serves it there
        elif not isinstance(message, bytes) and not program.has_said(message):
            self.crossed += 1
            message = program.hear(message, before_files() if program is TODAY else TODAY)
        super()._arrive(source, target, message)

    def _call(self, host: Host, action: Callable[[], None]) -> None:
        super()._call(host, _as_todays_errors()(action))

    def _ended(self, host: Host, error: BaseException) -> None:
        if isinstance(error, errors.FreecloudError):
            self.ends.append((host.name, error))
        super()._ended(host, error)


class MixedCluster(Cluster):
    """A mesh that the old program founds."""

    world: MixedWorld

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self.oracle = self._oracle_of_old = _Witness()
        self.world = MixedWorld(options, list(self.names.values()), self._start)
        self.world.doubtful = self.doubtful
        self.clients = Clients(self.world)
        self.groups = AllGroups(self.world, self.oracle, self._newest)

    def _start(self, world: World, host: Host) -> Node:
        if self.world.programs[host.name] is TODAY:
            return NewNode(world, host, self.oracle, self.names)
        with _as_todays_errors():
            return OldNode(
                world, host, self._oracle_of_old, self.names, founder=host.name == FOUNDER and host.lives == 1
            )

    def look_away_from_old(self) -> None:
        """For an old program that is put back into a mesh of a higher level. It does not stop at that level, but at the
        first entry that it cannot read, and applies those between by its own rules: its memory may differ meanwhile.
        Whatever of that it leaves on the disk, the oracle sees in today's program afterwards."""
        self._oracle_of_old = _Witness()
        self._oracle_of_old.said = self.oracle.said

    def _member(self, name: str) -> Member:
        node = self.node(name)
        assert node is not None
        return replace(super()._member(name), boot=node.start_mark(), feature_level=self.world.programs[name].level)
