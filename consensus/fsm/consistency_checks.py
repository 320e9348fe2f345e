"""Periodic consistency check of the state files across nodes.

A bug, a bad disk or a manual edit can make replicas diverge without failing any checksum. So the leader periodically
commits a check entry. Each node computes a digest of its state at that entry in the background and compares it with its
peers' digests. A node that disagrees with the majority discards its file and fetches a copy.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import field

import trio

from consensus.fsm.parts import CHECK, PartView, StoredPart
from consensus.groups.hosted import HostedGroup
from consensus.groups.service import Groups
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ForPart
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError, MissingError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

CHECK_EVERY_S = 3600.0

DIGEST_S = 600.0
"""Timeout for a peer's digest: long enough for the slowest disk to read the whole state."""

PROPOSE_S = 10.0

WAIT_S = 60.0
"""How long a digest request waits for this node to apply the check entry, which it skips if it fetches a newer file."""

DIGESTS = Codec()


@DIGESTS.message("part.ask-digest")
@dataclass(frozen=True, slots=True)
class AskDigest:
    """Requests a peer's hash of one state machine's data at a Raft index, to detect diverged replicas.

    The peer replies once it has computed the hash.
    """

    part: str
    index: int


@DIGESTS.message("part.digest")
@dataclass(frozen=True, slots=True)
class Digest:
    digest: bytes  # the schema version, a colon, and the digest of the rows


DIGEST = Method("ledger.part-digest", AskDigest, Digest, DIGESTS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


@dataclass(slots=True)
class _LatestCheck:
    """This node's hash of one state machine's data at a Raft index, kept for peers that check for divergence."""

    index: int = 0
    digest: bytes = b""
    done: trio.Event = field(default_factory=trio.Event)


class ConsistencyChecker:
    """The background task that compares this node's state files with its peers' by digest.

    Args:
        me: This node.
        ledger: The cluster-state group, whose state files are checked.
        peers: Sends requests to other nodes.
        server: Where the RPC method is registered.
        diverged: Called with a sub-state-machine that differs from the majority, and an explanation.
        groups: Further Raft groups whose state files are checked.
        check_every_s: How often a leader proposes a check.
    """

    def __init__(
        self,
        me: NodeId,
        ledger: Ledger,
        peers: Peers,
        server: RpcServer,
        *,
        diverged: Callable[[StoredPart, str], None],
        groups: Groups | None = None,
        check_every_s: float = CHECK_EVERY_S,
    ) -> None:
        self._me = me
        self._ledger = ledger
        self._peers = peers
        self._diverged = diverged
        self._check_every_s = check_every_s
        self._groups = groups
        self._latest_checks: dict[str, _LatestCheck] = {}
        self._check_started = trio.Event()  # set and replaced whenever a check starts
        self._threads = trio.CapacityLimiter(1)
        server.register(DIGEST, self._serve)

    async def run(self) -> None:
        """Hash the local data and compare it with peers' whenever a Raft entry requests that, until cancelled."""
        async with trio.open_nursery() as nursery, self._ledger.watch() as changes:
            nursery.start_soon(self._propose_periodically)
            nursery.start_soon(self._follow_groups, nursery)
            async for _ in changes:
                self._start_checks(nursery)

    async def _follow_groups(self, nursery: trio.Nursery) -> None:
        while self._groups is not None:
            changed = self._groups.change_event
            self._start_checks(nursery)
            await changed.wait()

    def _parts(self) -> dict[str, tuple[StoredPart, Ledger | HostedGroup]]:
        """Return the state machines whose files are compared across nodes, by name, each with its Raft group."""
        hosted = () if self._groups is None else self._groups.hosted.values()
        return {
            **{name: (part, self._ledger) for name, part in self._ledger.state.stored_parts.items()},
            **{group.part.name: (group.part, group) for group in hosted},
        }

    def _start_checks(self, nursery: trio.Nursery) -> None:
        for part, _ in self._parts().values():
            if (view := part.take_view()) is not None:
                check = self._latest_checks[part.name] = _LatestCheck(view.applied)
                nursery.start_soon(self._compare, part, check, view)
                self._check_started.set()
                self._check_started = trio.Event()

    async def _propose_periodically(self) -> None:
        while True:
            await trio.sleep(self._check_every_s)
            for part, log in self._parts().values():
                if log.is_leader and part.applied:
                    with suppress(FreecloudError):  # the next round retries
                        await self.propose(part.name)

    async def propose(self, part: str) -> None:
        """Make all nodes compare hashes of a state machine's data to find divergence. Raises as `Ledger.propose`."""
        _, log = self._parts()[part]
        await log.propose(ForPart(part, CHECK), deadline=trio.current_time() + PROPOSE_S)

    async def _compare(self, part: StoredPart, check: _LatestCheck, view: PartView) -> None:
        try:
            check.digest = await trio.to_thread.run_sync(view.compute_digest, limiter=self._threads)
        except DamagedError as error:  # the digest reads pages that nothing else does
            part.discard(error)
            return
        check.done.set()
        found = Counter([check.digest])
        members = self._ledger.state.active_members()
        others = [node_id for node_id, member in members.items() if member.trusted and node_id != self._me]

        async def query(node_id: NodeId) -> None:
            with suppress(FreecloudError):  # the peer is down or past this check; the others suffice
                deadline = trio.current_time() + DIGEST_S
                answer = await self._peers.call(node_id, DIGEST, AskDigest(part.name, check.index), deadline=deadline)
                if answer.digest.partition(b":")[0] == check.digest.partition(b":")[0]:  # same schema version
                    found[answer.digest] += 1

        async with trio.open_nursery() as nursery:
            for node_id in others:
                nursery.start_soon(query, node_id)
        digest, count = found.most_common(1)[0]
        if digest != check.digest and 2 * count > found.total():
            why = f"its checksum at entry {check.index} differs from that on {count} of {found.total()} nodes"
            self._diverged(part, why)

    async def _serve(self, caller: Caller, request: AskDigest) -> Digest:
        """Answer a peer's request for the local data's hash at a Raft index, waiting if this node is behind."""
        with trio.move_on_after(WAIT_S):
            while (
                check := self._latest_checks.get(request.part, _LatestCheck())
            ).index < request.index and request.part in self._parts():
                await self._check_started.wait()
        if check.index != request.index:
            raise MissingError(f"this node has no checksum of {request.part!r} at entry {request.index}")
        await check.done.wait()
        return Digest(check.digest)
