"""This node's requests on their way to the leader, and those of others that arrive here: the shell of `Proposer`."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import trio

from consensus.ledger.ledger_entries import LEDGER, Entry, Proposal
from consensus.proposals.forwarding import Detours
from consensus.proposals.messages import (
    REQUESTS_BYTES_MAX,
    REQUESTS_MAX,
    Answer,
    NotTaken,
    ProposeAnswers,
    ProposeRequest,
    ProposeRequests,
    RelayedRequests,
    not_taken,
    proposal_of,
    settled_answer,
)
from consensus.proposals.proposer import MARGIN_S, Attempt, Outcome, Proposer, ProposerOutput
from consensus.replica.group import Group
from consensus.replica.group_effects import Mode, Settled
from consensus.replica.transport import Answering, Asking
from mesh.dataclass import dataclass
from mesh.errors import (
    ExhaustedError,
    FreecloudError,
    MissingError,
    ProtocolError,
    RefusedError,
    UnreachableError,
    UpgradeNeeded,
)
from mesh.link.mux_events import ANSWERING_S
from mesh.loop.clock import reader
from mesh.loop.driver import Driver
from mesh.loop.future import Waiting
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, Lane, Method, Shape

PROPOSE = Method(
    "ledger.proposals", ProposeRequests, ProposeAnswers, LEDGER, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True
)
RELAY = Method(
    "ledger.relay", RelayedRequests, ProposeAnswers, LEDGER, Role.TRUSTED, Lane.CONTROL, Shape.UNARY, early=True
)

Give = Callable[[Sequence[Answer]], None]

NEVER_ARRIVED = (UnreachableError, RefusedError, MissingError, ExhaustedError)
"""Errors of a call after which the request certainly was not taken.

Certainly: its number in the session is given to the next request, which a leader that has applied this one would answer
with this one's result.
"""


@dataclass(frozen=True, slots=True)
class ProposalStatistics:
    """Of this node's own requests, since it started."""

    proposals: int
    retries: int


def parcels(attempts: Sequence[Attempt]) -> Iterator[list[Attempt]]:
    """What travels in one call: not too much of it, and the more patient ones apart."""
    parcel: list[Attempt] = []
    size = 0
    for attempt in sorted(attempts, key=lambda attempt: attempt.deadline):
        size += len(attempt.request.entry)
        is_full = len(parcel) == REQUESTS_MAX or size > REQUESTS_BYTES_MAX
        if parcel and (is_full or attempt.deadline > parcel[0].deadline + MARGIN_S):
            yield parcel
            parcel, size = [], len(attempt.request.entry)
        parcel.append(attempt)
    yield parcel


class Proposals:
    """Carries out what the proposer wants, and takes requests when this node leads.

    Args:
        me: This node.
        group: Whose.
        peers: How other nodes are asked.
        server: Where the method is registered.
        rng: For the jitter of retries.
        wall_ms: The wall clock that goes into what is appended here.
        note_read: `LedgerState.note_read`.
        sources: Whom an observer asks while it knows no leader, and who brings a request to one out of reach.
        wake: Has the host look at the group.
    """

    def __init__(
        self,
        me: NodeId,
        group: Group,
        peers: Asking,
        server: Answering,
        *,
        rng: random.Random,
        wall_ms: Callable[[], int],
        note_read: Callable[[Mapping[bytes, Proposal]], None],
        sources: Callable[[], Sequence[NodeId]],
        wake: Callable[[], None],
        waiting_max: int,
    ) -> None:
        self._me = me
        self._group = group
        self._peers = peers
        self._wall_ms = wall_ms
        self._note_read = note_read
        self._sources = sources
        self._wake = wake
        self._now = reader()
        self._proposer = Proposer(rng, waiting_max=waiting_max)
        self._detours = Detours(group, sources=sources, answers=lambda to: peers.silent_s(to) < ANSWERING_S)
        self._driver = Driver(self._proposer, self._perform)
        self._nursery: trio.Nursery | None = None
        self._tokens = itertools.count(1)
        self._settled: dict[int, tuple[_Parcel, int]] = {}  # token → whose answer it is, and which of them
        self._arrived: dict[int, bytes] = {}  # by token, until the end of the batch
        self._read: dict[bytes, Proposal] = {}  # what is in them
        self._waiting: dict[NodeId, None] = {}  # who has sent them, and waits until its own copy has them
        self._finished: dict[int, Callable[[Outcome], None]] = {}
        self._is_alone = False  # the last request found no other one waiting
        server.register_prompt(PROPOSE, self._serve)
        server.register(RELAY, self._serve_relayed)

    async def run(self) -> None:
        """Send and repeat until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self.note_change()  # whom to ask is known before anything changes, and in a quiet mesh nothing does
            await self._driver.run()

    async def propose(self, entry: Entry, *, deadline: float) -> Outcome:
        """Have this applied once; what is known of it at the deadline at the latest.

        Raises:
            ExhaustedError: Too much is waiting on this node.
            UsageError: It could not be read again once it is written.
        """
        token = next(self._tokens)
        waiting = Waiting[Outcome]()
        was_alone, self._is_alone = self._is_alone, not self._finished
        self._finished[token] = waiting.give
        try:
            self._proposer.submit(trio.current_time(), token, entry, deadline)
            if was_alone and self._is_alone:  # no other is to be expected in this turn, which it could travel with
                with self._peers.batch:
                    self._driver.hurry()
            else:
                self._driver.wake()
            return await waiting.wait()
        finally:
            del self._finished[token]

    def propose_soon(self, entry: Entry, *, deadline: float, give: Callable[[Outcome], None]) -> None:
        """The same for whoever has no task: `give` is called, maybe before this returns."""
        token = next(self._tokens)

        def finish(outcome: Outcome) -> None:
            del self._finished[token]
            give(outcome)

        with self._peers.batch:
            self._proposer.submit(self._now(), token, entry, deadline)
            self._finished[token] = finish
            self._driver.hurry()

    def statistics(self) -> ProposalStatistics:
        return ProposalStatistics(self._proposer.proposals, self._proposer.retries)

    def settle(self, ends: Sequence[Settled]) -> None:
        """The group has decided about what was appended here."""
        for settled in ends:
            parcel, place = self._settled.pop(settled.token)
            parcel.answer(place, settled_answer(settled.index, settled.result))

    def note_change(self) -> None:
        """The leader, or this node's part in the group, may be another."""
        now = trio.current_time()
        self._proposer.set_leader(now, self._group.leader)
        # A replica without a leader is as likely to hear of one as anybody; an observer has to ask.
        self._proposer.set_candidates(now, () if self._group.mode is Mode.REPLICA else self._sources())
        self._driver.wake()

    def _perform(self, output: ProposerOutput) -> None:
        assert self._nursery is not None
        for finished in output.finished:
            if finished.token in self._finished:
                self._finished[finished.token](finished.outcome)
        if len(output.attempts) == 1 and (only := output.attempts[0]).to == self._me:  # one client at the leader
            self._take(only.to, (only.request,), partial(self._answered, (only.number,)))
            return
        by_node: dict[NodeId, list[Attempt]] = {}
        for attempt in output.attempts:
            by_node.setdefault(attempt.to, []).append(attempt)
        for to, attempts in by_node.items():
            for together in parcels(attempts):
                if to == self._me:
                    numbers = [attempt.number for attempt in together]
                    self._take(to, [attempt.request for attempt in together], partial(self._answered, numbers))
                else:
                    self._nursery.start_soon(self._try, to, together)

    def _answered(self, numbers: Sequence[int], answers: Sequence[Answer]) -> None:
        now = self._now()
        for number, answer in zip(numbers, answers, strict=True):
            self._proposer.answered(now, number, answer)
        self._driver.hurry()

    async def _try(self, to: NodeId, attempts: Sequence[Attempt]) -> None:
        """One call to have these taken elsewhere."""
        numbers = [attempt.number for attempt in attempts]
        requests = tuple(attempt.request for attempt in attempts)
        deadline = attempts[0].deadline
        via = self._detours.way_to(to)
        try:
            if via == to:
                answered = await self._peers.call(to, PROPOSE, ProposeRequests(requests), deadline=deadline)
            else:
                answered = await self._peers.call(via, RELAY, RelayedRequests(self._me, requests), deadline=deadline)
            if len(answered.answers) != len(numbers):
                raise ProtocolError(f"{len(answered.answers)} answers to {len(numbers)} requests")
        except FreecloudError as error:
            # What this program cannot read may be the answer of a newer one, which has applied the request.
            arrived = isinstance(error, UpgradeNeeded) or not isinstance(error, NEVER_ARRIVED)
            self._detours.note(via, ())
            for number in numbers:
                self._proposer.failed(trio.current_time(), number, arrived=arrived, reason=str(error))
            self._driver.wake()
        else:
            self._detours.note(via, answered.answers)
            self._answered(numbers, answered.answers)

    async def _serve_relayed(self, caller: Caller, relayed: RelayedRequests) -> ProposeAnswers:
        """Take requests that were brought here; or bring them nearer to the leader, for who cannot reach it."""
        onward = self._detours.onward(relayed.proposer, caller.node_id)
        if onward is None or onward == self._me:
            waiting = Waiting[Sequence[Answer]]()
            self._take(relayed.proposer, relayed.requests, waiting.give)
            return ProposeAnswers(tuple(await waiting.wait()))
        answered = ProposeAnswers(())
        try:
            answered = await self._peers.call(onward, RELAY, relayed, deadline=caller.deadline)
        finally:
            self._detours.note(onward, answered.answers)
        return answered

    def _serve(self, caller: Caller, asked: ProposeRequests, give: Callable[[ProposeAnswers], None]) -> None:
        self._waiting[caller.node_id] = None
        self._take(caller.node_id, asked.requests, lambda answers: give(ProposeAnswers(tuple(answers))))

    def _take(self, proposer: NodeId, requests: Sequence[ProposeRequest], give: Give) -> None:
        """If this node leads: append these requests, and tell what becomes of each when all have ended.

        They are written together, and so they mostly end together. That is told always: a leader that cannot commit
        does not lead for long.
        """
        if not requests:
            raise ProtocolError("a call without a request")
        if not self._group.is_leader:
            leader = self._group.leader
            give(
                [NotTaken(leader if leader != self._me else None, "this node is not the leader", for_good=False)]
                * len(requests)
            )
            return
        parcel = _Parcel(len(requests), give)
        wall_ms = self._wall_ms()
        for place, request in enumerate(requests):
            try:
                payload, proposal = proposal_of(proposer, request, wall_ms)
            except FreecloudError as error:
                parcel.answer(place, NotTaken(None, str(error), for_good=True))
                continue
            token = next(self._tokens)
            self._arrived[token] = payload
            self._read[payload] = proposal
            self._settled[token] = parcel, place
        self._peers.batch.last(self._append)

    def _append(self) -> None:
        """All that one read of a link has brought, in however many calls."""
        arrived, read, waiting = self._arrived, self._read, self._waiting
        self._arrived, self._read, self._waiting = {}, {}, {}
        refused = self._group.propose(self._now(), arrived) if arrived else {}
        for token, refusal in refused.items():
            parcel, place = self._settled.pop(token)
            parcel.answer(place, not_taken(refusal))
            read.pop(arrived[token], None)
        for node_id in waiting:
            self._group.tell_soon(node_id)
        self._note_read(read)
        self._wake()


class _Parcel:
    """The answers to requests that came together, and who gets them when the last is there."""

    def __init__(self, count: int, give: Give) -> None:
        self._answers: list[Answer | None] = [None] * count
        self._missing = count
        self._give = give

    def answer(self, place: int, answer: Answer) -> None:
        self._answers[place] = answer
        self._missing -= 1
        if not self._missing:
            self._give([answer for answer in self._answers if answer is not None])
