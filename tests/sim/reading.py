"""Linearizable reads of a simulated node in one group: by its lease, by its own Raft, or by asking who has one."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_effects import Mode
from mesh.names import NodeId
from tests.sim.client import Answer
from tests.sim.group_host import Seated
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.rpc import Rpc
from tests.sim.world import World

READ_S = 1.0

LEASED_SHARE = 0.7
"""Of the reads that need not ask; the others do so all the same."""

NO_QUORUM = Answer(Outcome.NOTHING, 0, "no-quorum")


class Reading:
    """One life's."""

    def __init__(self, world: World, host: Host, rpc: Rpc, seat: Seated, names: Mapping[NodeId, str]) -> None:
        self._world, self._host, self._rpc, self._seat, self._names = world, host, rpc, seat, names
        self._chance = world.random(f"leases:{seat.life}")
        self._barriers: list[tuple[int, Callable[[], None]]] = []
        self.waiting = 0
        """Reads of clients without an answer."""
        rpc.register(f"{seat.calls}.barrier", self._serve)

    def read(self, timeout_s: float, done: Callable[[Answer], None]) -> None:
        """For a client."""
        self.waiting += 1

        def finished(answer: Answer) -> None:
            self.waiting -= 1
            done(answer)

        self.try_until(self._seat.now() + timeout_s, finished)

    def try_until(self, deadline: float, done: Callable[[Answer], None]) -> None:
        """`done` is told when the state here is new enough, or that nobody could say."""
        seat = self._seat

        def answered(index: int | None) -> None:
            if index is not None:
                self._catch_up(index, deadline, done)
            elif seat.now() + 0.1 < deadline:
                self._world.later(self._host, 0.1, lambda: self.try_until(deadline, done))
            else:
                done(NO_QUORUM)

        if seat.has_lease() and self._chance.random() < LEASED_SHARE:
            self._world.later(self._host, 0.0, lambda: seat.read(lambda ready: None))  # for those who follow
            answered(seat.state.applied)
        elif self._world.options.direct_reads and seat.number == LEDGER_GROUP:
            seat.read(lambda ready: answered(seat.state.applied) if ready else self._ask(answered), is_direct=True)
        else:
            self._ask(answered)

    def _ask(self, answered: Callable[[int | None], None]) -> None:
        seat = self._seat
        if seat.group.mode is Mode.REPLICA:
            seat.read(lambda ready: answered(seat.state.applied if ready else None))
        else:
            self._ask_at(seat.group.leader, answered)

    def _ask_at(self, whom: NodeId | None, answered: Callable[[int | None], None]) -> None:
        if whom is None:
            answered(None)
            return
        self._rpc.call(
            self._names[whom],
            f"{self._seat.calls}.barrier",
            "barrier",
            READ_S,
            lambda response: answered(response if isinstance(response, int) else None),
        )

    def _serve(self, source: str, request: object, answer: Callable[[object], None]) -> None:
        self._seat.read(lambda ready: answer(self._seat.state.applied if ready else None))

    def _catch_up(self, index: int, deadline: float, done: Callable[[Answer], None]) -> None:
        seat = self._seat

        def tell() -> None:
            done(Answer(Outcome.DONE, seat.state.applied, "", seat.epoch(), seat.number))

        if seat.state.applied >= index and seat.state.is_in_sync:
            tell()
        else:
            self._barriers.append((index, tell))

    def note_change(self) -> None:
        """The state may be further."""
        state = self._seat.state
        if not (self._barriers and state.is_in_sync):
            return
        due = [barrier for barrier in self._barriers if barrier[0] <= state.applied]
        self._barriers = [barrier for barrier in self._barriers if barrier[0] > state.applied]
        for _, action in due:
            action()
