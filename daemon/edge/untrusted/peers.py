"""A trusted node's management of untrusted members.

It sends them the list of trusted members, records their addresses and feature levels in the cluster state, and tracks
their liveness. Untrusted nodes take no part in Raft or gossip, so each trusted node judges liveness by its own link,
which both ends try to keep open.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.hosted import LISTED_MAX, SetListed, for_hosted
from consensus.ledger.ledger_entries import ChangeMember, Entry, MarkSeen
from consensus.ledger.records import Member
from daemon.cluster.membership import members_for_untrusted
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, UsageError
from mesh.link.hello import Hello
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.peers.dialer import DIAL_S
from mesh.peers.join import LEVEL_MAX
from mesh.peers.peers import LinkClosed, LinkOpened, Peers
from mesh.rpc.server import CallType, Method
from mesh.security.validation import ADDRESSES_MAX
from mesh.transports.address import parse_address
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger
    from daemon.documents.nodes import NodeState


ANSWER_S = 2.0
"""A round trip to a machine far away, and a handshake before it."""

DIAL_HOSTED_EVERY_S = 1.0
"""A hosted node cannot dial a node behind NAT, so this node tries as often as the dialer's back-off allows."""

AGAIN_S = 5.0
LOOK_EVERY_S = 30.0
DOWN_EVENT_EVERY_S = 60.0
PROPOSE_S = 10.0
TURN_S = 0.02
"""Of all nodes that know the same news the first brings it, and the others find it known."""

NEWS_EVERY_S = 20.0
"""What a guest says of itself becomes an entry at most so often: it may say something else each second."""

GUESTS = Codec(
    Limits(total_bytes_max=1024 * 1024, text_bytes_max=512, bytes_max=1024, items_max=1024, lists_max=20_000)
)


@GUESTS.message("guest.introduce")
@dataclass(frozen=True, slots=True)
class Introduce:
    """Gives an untrusted node the list of trusted members, the only peers that it may accept."""

    epoch: int
    index: int  # of the ledger's entry that made it so, as the sender knows it
    members: tuple[Member, ...]  # as `members_for_untrusted`; none: only to hear what the guest knows


@GUESTS.message("guest.introduced")
@dataclass(frozen=True, slots=True)
class Introduced:
    """The reply to `Introduce`: the version of the member list that the untrusted node has saved and now uses."""

    epoch: int
    index: int


INTRODUCE = Method(
    "guest.introduce",
    Introduce,
    Introduced,
    GUESTS,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)


@GUESTS.message("hosted.ask-started-with")
@dataclass(frozen=True, slots=True)
class AskStartedWith:
    """An RPC that asks a node at a hosting provider which trusted members its container was configured with."""


@GUESTS.message("hosted.started-with")
@dataclass(frozen=True, slots=True)
class StartedWith:
    listed: tuple[NodeId, ...]


STARTED_WITH = Method(
    "hosted.started-with",
    AskStartedWith,
    StartedWith,
    GUESTS,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)


class UntrustedPeers:
    """The background task that keeps links to untrusted members and sends them the trusted member list.

    Args:
        beat: Signals a change to this node's other tasks.
        wait: Returns when something changed in the mesh, or at the given time.
        note: Records an event, as (kind, text).
        is_resting: Whether a hosted node is asleep or waking.
    """

    def __init__(
        self,
        me: NodeId,
        ledger: Ledger,
        peers: Peers,
        *,
        beat: Callable[[], None],
        wait: Callable[[float], Awaitable[None]],
        note: Callable[[str, str], None],
        is_resting: Callable[[NodeId], bool] = lambda node_id: False,
    ) -> None:
        self._is_resting = is_resting
        self._me = me
        self._ledger = ledger
        self._peers = peers
        self._beat = beat
        self._wait = wait
        self._note = note
        self._members_at = -1  # of the entry that made what follows
        self._guests: dict[NodeId, str] = {}  # their names
        self._known = Introduce(0, 0, ())
        self._turn: int | None = None  # this node's place among those whom guests know
        self._told: dict[NodeId, tuple[bytes, int]] = {}  # to which start, and as of which entry
        self._news_at: dict[NodeId, float] = {}
        self._missed_since: dict[NodeId, float] = {}
        self._logged: dict[NodeId, NodeState] = {}
        self._logged_down_at: dict[NodeId, float] = {}

    async def run(self) -> None:
        """Until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_links)
            while True:
                self._take_members()
                self._reach_all()
                self._log_states()
                is_done = await self._introduce_all()
                pause_s = LOOK_EVERY_S if is_done else AGAIN_S
                if self._ledger.state.hosted.keys() - self._peers.linked() - self._peers.paused():
                    pause_s = DIAL_HOSTED_EVERY_S
                await self._wait(trio.current_time() + pause_s if self._guests else inf)

    def state(self, node_id: NodeId) -> NodeState:
        """How a guest is, as far as this node knows."""
        if node_id in self._peers.linked():
            return "alive"
        state = self._ledger.state
        if node_id in state.hosted and not state.members[node_id].seen_alive:
            return "unknown"  # its provider may still be building it
        if self._is_resting(node_id):
            return "away"
        return "down" if trio.current_time() >= self._missed_since.get(node_id, inf) + DIAL_S else "unknown"

    def _take_members(self) -> None:
        """From the ledger, which changes far more often than they do."""
        state = self._ledger.state
        if state.members_at != self._members_at:
            self._members_at = state.members_at
            members = state.active_members().values()
            self._guests = {member.node_id: member.name for member in members if not member.trusted}
            epoch = state.mesh.epoch if state.mesh else 0
            told = members_for_untrusted(members) if self._guests else ()
            if (epoch, told) != (self._known.epoch, self._known.members):  # not so with each start of a node
                self._known = Introduce(epoch, state.members_at, told)
                self._turn = next((turn for turn, member in enumerate(told) if member.node_id == self._me), None)

    def _reach_all(self) -> None:
        """Have a link to each guest that knows this node."""
        if self._turn is not None:
            for node_id in self._guests.keys() - self._peers.linked():
                self._missed_since.setdefault(node_id, trio.current_time())
                self._peers.connect_soon(node_id)

    async def _follow_links(self) -> None:
        with self._peers.watch_links() as links:
            async for event in links:
                if not isinstance(event, LinkOpened | LinkClosed) or event.node_id not in self._guests:
                    continue
                if isinstance(event, LinkOpened):
                    self._missed_since.pop(event.node_id, None)
                else:
                    self._missed_since[event.node_id] = -inf
                self._beat()

    def _log_states(self) -> None:
        """Add an event for each change. Only losses are rate-limited, so that the log dates every return correctly."""
        now = trio.current_time()
        for node_id, name in self._guests.items():
            state = self.state(node_id)
            if state == self._logged.get(node_id):
                continue
            if state == "alive":
                self._logged[node_id] = state
                self._note("node.alive", f"{name} is alive")
            elif state == "down" and now >= self._logged_down_at.get(node_id, -inf) + DOWN_EVENT_EVERY_S:
                self._logged[node_id], self._logged_down_at[node_id] = state, now
                self._note("node.down", f"{name} is not responding")

    # --- what each side must know of the other ----------------------------------------------------------------

    async def _introduce_all(self) -> bool:
        """Whether every guest with a link knows the members, and the ledger knows the guest."""
        hellos = [hello for node_id in self._guests if (hello := self._peers.hello_of(node_id)) is not None]
        async with trio.open_nursery() as nursery:
            for hello in hellos:
                if not self._is_told(hello):
                    nursery.start_soon(self._introduce, hello)
        return all(map(self._is_told, hellos))

    def _is_told(self, hello: Hello) -> bool:
        return self._told.get(hello.node_id) == (hello.boot_nonce, self._known.index)

    async def _introduce(self, hello: Hello) -> None:
        guest, known = hello.node_id, self._known
        await trio.sleep(TURN_S * (self._turn or 0))
        with suppress(FreecloudError):  # it is tried again
            deadline = trio.current_time() + ANSWER_S
            heard = await self._peers.call(guest, INTRODUCE, replace(known, members=()), deadline=deadline)
            if (heard.epoch, heard.index) < (known.epoch, known.index):
                await self._peers.call(guest, INTRODUCE, known, deadline=deadline)
            if await self._tell_ledger(hello) and await self._record_listed(guest):
                self._told[guest] = hello.boot_nonce, known.index

    async def _record_listed(self, node_id: NodeId) -> bool:
        """Record the members that a hosted node was started with; return whether the ledger has them now."""
        state = self._ledger.state
        if node_id not in state.hosted:
            return True
        answer = await self._peers.call(
            node_id, STARTED_WITH, AskStartedWith(), deadline=trio.current_time() + ANSWER_S
        )
        listed = tuple(sorted({each for each in answer.listed[:LISTED_MAX] if each in state.members}))
        if node_id not in state.hosted or listed == state.hosted[node_id].listed:
            return True
        return await self._propose_news(node_id, for_hosted(SetListed(node_id, listed)))

    async def _tell_ledger(self, hello: Hello) -> bool:
        """Whether it knows now what the guest says of itself."""
        deadline = trio.current_time() + PROPOSE_S
        member = self._ledger.state.members[hello.node_id]  # another node may have told it already
        if not member.seen_alive:
            await self._ledger.propose(MarkSeen((member.node_id,)), deadline=deadline)
        if member.node_id in self._ledger.state.hosted:  # only its owner chooses the URL that trusted nodes dial
            hello = replace(hello, addresses=member.addresses)
        change = news_of(member, hello)
        return change is None or await self._propose_news(member.node_id, change)

    async def _propose_news(self, node_id: NodeId, entry: Entry) -> bool:
        """Propose what an untrusted node says of itself, unless it is too soon; return whether it was proposed."""
        if trio.current_time() < self._news_at.get(node_id, -inf) + NEWS_EVERY_S:
            return False
        self._news_at[node_id] = trio.current_time()
        await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
        return True


def news_of(member: Member, hello: Hello) -> ChangeMember | None:
    """What the ledger should know of a guest that says this of itself; None: it does, or it cannot be meant."""
    if (hello.addresses, hello.feature_level) == (member.addresses, member.feature_level):
        return None
    if not 1 <= len(hello.addresses) <= ADDRESSES_MAX or not 0 <= hello.feature_level < LEVEL_MAX:
        return None
    try:
        if any(parse_address(address).member for address in hello.addresses):
            return None  # such an address serves only to join
    except UsageError:
        return None
    addresses, level = hello.addresses, hello.feature_level
    return ChangeMember(member.node_id, None, None, None, None, None, None, addresses, level)
