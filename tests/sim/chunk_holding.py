"""A simulated node stores the chunks that the layout assigns to it, and hands them over when the layout changes.

It follows `storage/replication/replicator.py`, `moves.py` and `upkeep.py` step by step, with calls and a set of names
instead of trio and a disk. The requests and the checks of the layout come in the same order. `ChunkPlacement`, the
layout, its replicated state and the leader's duty are the product's own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from consensus.layout.state import Arrived, Offer, for_layout
from consensus.layout.table import COPIES
from consensus.ledger.ledger_entries import Entry
from mesh.names import NodeId
from storage.replication.placement import (
    ChunkPlacement,
    handoff_candidates_in,
    part_time_in,
    partition_of_chunk,
    reserves_in,
)
from tests.sim.checkers.chunk_copies import Pieces
from tests.sim.client import Answer
from tests.sim.gossiping import Gossiping
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.node_consensus import Agreeing
from tests.sim.rpc import Rpc
from tests.sim.world import World

CALL_S = 1.0
PROPOSE_S = 5.0
OFFER = Offer(1000, True)
MOVE_EVERY_S = 1.0
UPKEEP_EVERY_S = 3.0
KEPT, OUTDATED = "kept", "outdated"

Told = Callable[[object | None], None]


class Keeping:
    """One life's part in it."""

    def __init__(
        self,
        world: World,
        host: Host,
        rpc: Rpc,
        agreeing: Agreeing,
        gossip: Gossiping,
        pieces: Pieces,
        propose: Callable[[Entry, float, Callable[[Answer], None]], None],
        read: Callable[[float, Callable[[Answer], None]], None],
    ) -> None:
        self._world, self._host, self._rpc, self._agreeing, self._gossip = world, host, rpc, agreeing, gossip
        self._pieces, self._propose, self._read = pieces, propose, read
        self._me = node_id(host.name)
        self._names = {node_id(name): name for name in world.hosts}
        self._offering = self._moving = False
        self._move_at = self._upkeep_at = 0.0
        rpc.register("pieces.keep", self._serve_keep)
        rpc.register("pieces.vouch", self._serve_vouch)
        rpc.register("pieces.ask", self._serve_ask)
        rpc.register("pieces.list", self._serve_list)

    @property
    def _held(self) -> dict[bytes, int]:
        return self._pieces.on[self._host.name]

    def _places(self) -> ChunkPlacement:
        state = self._agreeing.state
        part_time = part_time_in(state)
        others, reserves = handoff_candidates_in(state), reserves_in(state)
        return ChunkPlacement(state.layout.table, others, reserves=reserves, gone=part_time, part_time=part_time)

    # --- to the holders (copies.py) ---------------------------------------------------------------------------

    def keep(self, piece: bytes, done: Callable[[bool], None]) -> None:
        """Have a piece kept; `done` tells once whether it is safe."""

        def again(answer: Answer) -> None:
            if answer.outcome is Outcome.DONE:
                _Attempt(self, piece, lambda is_safe, is_outdated: done(is_safe)).begin()
            else:
                done(False)

        def tried(is_safe: bool, is_outdated: bool) -> None:
            if is_outdated and not is_safe:
                self._read(PROPOSE_S, again)
            else:
                done(is_safe)

        _Attempt(self, piece, tried).begin()

    def call(self, target: NodeId, method: str, request: object, told: Told) -> None:
        if target in self._names:
            self._rpc.call(self._names[target], method, request, CALL_S, told)
        else:
            self._world.later(self._host, 0.01, lambda: told(None))  # a member without a machine

    def is_here(self, node: NodeId) -> bool:
        name = self._names.get(node, "")
        return node == self._me or self._gossip.states().get(name) in ("alive", "suspect")

    # --- what others ask --------------------------------------------------------------------------------------

    def _serve_keep(self, source: str, request: object, answer: Told) -> None:
        piece, version = request  # type: ignore[misc]

        def put() -> None:
            self._pieces.put(self._host.name, piece)
            answer(KEPT if self._places().accepts(piece, version) else OUTDATED)

        def look() -> None:
            if self._places().accepts(piece, version):
                self._world.later(self._host, self._host.rng.expovariate(1 / self._world.options.disk_delay_s), put)
            else:
                answer(OUTDATED)

        self._get_in_step(version, look)

    def _serve_vouch(self, source: str, request: object, answer: Told) -> None:
        if request in self._held:
            self._pieces.put(self._host.name, request)  # type: ignore[arg-type]
        answer(request in self._held)

    def _serve_ask(self, source: str, request: object, answer: Told) -> None:
        pieces, version = request  # type: ignore[misc]

        def tell() -> None:
            places = self._places()
            agrees = places.version > 0 and all(places.accepts(piece, version) for piece in pieces)
            answer((frozenset(piece for piece in pieces if piece in self._held), agrees))

        self._get_in_step(version, tell)

    def _serve_list(self, source: str, request: object, answer: Told) -> None:
        partitions, version = request  # type: ignore[misc]
        self._get_in_step(
            version, lambda: answer(tuple(piece for piece in self._held if partition_of_chunk(piece) in partitions))
        )

    def _get_in_step(self, version: int, go_on: Callable[[], None]) -> None:
        """Whoever cannot find out what the caller knows answers nothing."""
        if version <= self._places().version:
            go_on()
        else:
            self._read(CALL_S, lambda answer: go_on() if answer.outcome is Outcome.DONE else None)

    # --- what is done by itself -------------------------------------------------------------------------------

    def look(self, now: float) -> None:
        """What `offering.py`, `moves.py` and `upkeep.py` would do by now."""
        state = self._agreeing.state
        if self._me in state.active_members() and self._me not in state.layout.capacities and not self._offering:
            self._offering = True
            self._propose(for_layout(OFFER), PROPOSE_S, self._offered)
        if now >= self._move_at and not self._moving and (awaited := state.layout.awaited(self._me)):
            self._moving, self._move_at = True, now + MOVE_EVERY_S
            _Move(self, awaited, self._moved).begin()
        if now >= self._upkeep_at:
            self._upkeep_at = now + UPKEEP_EVERY_S
            self._look_after()

    def _offered(self, answer: Answer) -> None:
        self._offering = False

    def _moved(self, arrived: dict[int, int]) -> None:
        def told(answer: Answer) -> None:
            self._moving = False

        if arrived:
            self._propose(for_layout(Arrived(tuple(sorted(arrived.items())))), PROPOSE_S, told)
        else:
            self._moving = False

    def _look_after(self) -> None:
        """Give holders what they lack; throw away what belongs elsewhere and is there (upkeep.py)."""
        places = self._places()
        if places.table is None or self._me not in (*places.table.nodes, *places.part_time):
            return
        for piece, generation in list(self._held.items()):
            _Care(self, places, piece, generation).begin()

    def drop(self, places: ChunkPlacement, piece: bytes, generation: int) -> None:
        """Throw it away, unless its place, or the piece, is another one since."""
        if self._me in places.part_time | self._places().part_time:
            return
        if self._places().accepts(piece, places.version) and self._held.get(piece) == generation:
            self._world.note(self._host.name, "drop", piece.hex()[:8])
            self._pieces.drop(self._host.name, piece)

    def take(self, piece: bytes, done: Callable[[], None]) -> None:
        """A holder's copy arrives here."""

        def put() -> None:
            self._pieces.put(self._host.name, piece)
            done()

        self._world.later(self._host, self._host.rng.expovariate(1 / self._world.options.disk_delay_s), put)


class _Attempt:
    """One try to have a piece kept, by the table as it is known now."""

    def __init__(self, keeping: Keeping, piece: bytes, done: Callable[[bool, bool], None]) -> None:
        self._keeping, self._piece, self._done = keeping, piece, done
        self._places = keeping._places()
        self._seats = self._places.slots(piece)
        self._coming, self._kept, self._is_over = len(self._seats), 0, False
        self._seated: set[NodeId | None] = set()

    def begin(self) -> None:
        is_here = self._keeping.is_here
        handoff_nodes = iter(sorted(self._places.handoff_nodes(self._piece), key=lambda node: not is_here(node)))
        for seat in self._seats:
            own = [] if seat is None else [seat]
            is_there = seat is not None and is_here(seat)
            self._fill(seat, chain(own if is_there else (), handoff_nodes, () if is_there else own))
        if not self._seats:
            self._end(is_outdated=False)

    def _fill(self, seat: NodeId | None, candidates: Iterator[NodeId]) -> None:
        node = next((each for each in candidates if each not in self._places.gone), None)

        def answered(told: object | None) -> None:
            if told == KEPT:
                self._kept += 1
                self._seat_is_done(seat)
            elif told == OUTDATED:
                self._end(is_outdated=True)
            else:
                self._fill(seat, candidates)

        if node is None:
            self._seat_is_done(seat)
        else:
            self._keeping.call(node, "pieces.keep", (self._piece, self._places.version), answered)

    def _seat_is_done(self, seat: NodeId | None) -> None:
        self._seated.add(seat)
        self._coming -= 1
        if self._is_safe() or not self._coming:
            self._end(is_outdated=False)

    def _is_safe(self) -> bool:
        return self._places.is_safe(self._piece, self._seated, self._kept)

    def _end(self, *, is_outdated: bool) -> None:
        if not self._is_over:
            self._is_over = True
            self._done(self._is_safe(), is_outdated)


class _Move:
    """Partitions come to this node (moves.py)."""

    def __init__(self, keeping: Keeping, awaited: dict[int, int], done: Callable[[dict[int, int]], None]) -> None:
        self._keeping, self._awaited, self._done = keeping, awaited, done
        table = keeping._places().table
        assert table is not None, "it says what is to come"
        self._version = table.version
        self._holders = {partition: table.holders(partition) for partition in awaited}
        self._heard: set[NodeId] = set()
        self._found: set[bytes] = set()
        self._waiting = 0

    def begin(self) -> None:
        nodes = sorted({node for holders in self._holders.values() for node in holders})
        self._waiting = len(nodes)
        for node in nodes:
            mine = frozenset(partition for partition, holders in self._holders.items() if node in holders)
            self._keeping.call(
                node, "pieces.list", (mine, self._version), lambda told, node=node: self._hear(node, told)
            )

    def _hear(self, node: NodeId, told: object | None) -> None:
        if isinstance(told, tuple):
            self._heard.add(node)
            self._found.update(told)
        self._waiting -= 1
        if not self._waiting:
            self._fetch(sorted(self._found - self._keeping._held.keys()))

    def _fetch(self, lacking: Sequence[bytes]) -> None:
        if lacking:
            self._keeping.take(lacking[0], lambda: self._fetch(lacking[1:]))
            return
        heard = self._heard
        self._done(
            {
                partition: since
                for partition, since in self._awaited.items()
                if 2 * len(heard.intersection(self._holders[partition])) >= len(self._holders[partition])
            }
        )


class _Care:
    """One look at a piece that is here: do those who are to hold it have it?"""

    def __init__(self, keeping: Keeping, places: ChunkPlacement, piece: bytes, generation: int) -> None:
        self._keeping, self._places, self._piece, self._generation = keeping, places, piece, generation
        self._holders = places.holders(piece)
        self._having: set[NodeId] = set()
        self._waiting = 0

    def begin(self) -> None:
        others = [node for node in self._holders if node != self._keeping._me]
        self._waiting = len(others)
        for node in others:
            request = ((self._piece,), self._places.version)
            self._keeping.call(node, "pieces.ask", request, lambda told, node=node: self._hear(node, told))

    def _hear(self, node: NodeId, told: object | None) -> None:
        if isinstance(told, tuple):
            held, agrees = told
            if held and agrees:
                self._having.add(node)
            elif not held:
                self._keeping.call(node, "pieces.keep", (self._piece, self._places.version), lambda told: None)
        self._waiting -= 1
        is_mine = self._keeping._me in self._holders or self._places.is_moving(self._piece)
        if not self._waiting and not is_mine and len(self._having) == COPIES:
            self._be_sure(list(self._holders))

    def _be_sure(self, left: list[NodeId]) -> None:
        if not left:
            self._keeping.drop(self._places, self._piece, self._generation)
            return
        self._keeping.call(
            left[0], "pieces.vouch", self._piece, lambda told: self._be_sure(left[1:]) if told is True else None
        )
