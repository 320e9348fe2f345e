"""The I/O side of Raft proposals: sends this node's proposals to the leader, and serves those of other nodes."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import trio

from consensus.ledger.ledger_entries import LEDGER, Entry, Proposal
from consensus.proposals.forwarding import RelaySelector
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
    outcome_answer,
    proposal_of,
)
from consensus.proposals.proposer import MARGIN_S, Attempt, Expired, Outcome, Proposer, ProposerOutput
from consensus.proposals.quorum_loss import REASON, REFUSAL_PAUSE_S, QuorumLoss
from consensus.replica.group import Group
from consensus.replica.group_effects import Mode, ProposalOutcome
from consensus.replica.transport import RpcCaller, RpcRegistry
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
from mesh.link.mux_events import UNRESPONSIVE_S
from mesh.loop.clock import reader
from mesh.loop.driver import Driver
from mesh.loop.future import OneShotFuture
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, CallType, Method, Priority

PROPOSE = Method(
    "ledger.proposals",
    ProposeRequests,
    ProposeAnswers,
    LEDGER,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    early=True,
)
RELAY = Method(
    "ledger.relay", RelayedRequests, ProposeAnswers, LEDGER, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)

CHECK_QUORUM_EVERY_S = 0.1

OnAnswers = Callable[[Sequence[Answer]], None]

NEVER_ARRIVED = (UnreachableError, RefusedError, MissingError, ExhaustedError)
"""RPC errors that guarantee that the leader did not accept the request.

This must be certain, because the request's sequence number may then be reused. If the request had been applied, the
next one would get its cached result.
"""


@dataclass(frozen=True, slots=True)
class ProposalStatistics:
    """Counts of this node's own proposals and retries since it started."""

    proposals: int
    retries: int


def batches(attempts: Sequence[Attempt]) -> Iterator[list[Attempt]]:
    """Split proposal attempts into batches, one per RPC, limited in count and size and with similar deadlines."""
    batch: list[Attempt] = []
    size = 0
    for attempt in sorted(attempts, key=lambda attempt: attempt.deadline):
        size += len(attempt.request.entry)
        is_full = len(batch) == REQUESTS_MAX or size > REQUESTS_BYTES_MAX
        if batch and (is_full or attempt.deadline > batch[0].deadline + MARGIN_S):
            yield batch
            batch, size = [], len(attempt.request.entry)
        batch.append(attempt)
    yield batch


class Proposals:
    """Sends this node's proposals to the leader, and appends incoming proposals while this node leads.

    Args:
        me: This node's id.
        group: The Raft group to propose to.
        peers: The RPC client.
        server: The RPC server on which the handlers are registered.
        rng: For the jitter of retries.
        wall_ms: Returns the wall time that is stamped on entries appended here.
        cache_decoded: `LedgerState.cache_decoded`, which receives the proposals already decoded here.
        sources: Returns the nodes to use as relays, and for a non-replica to try while it knows no leader.
        wake: Makes the host process the group's output.
        loss: Says when proposals no longer wait for a leader.
    """

    def __init__(
        self,
        me: NodeId,
        group: Group,
        peers: RpcCaller,
        server: RpcRegistry,
        *,
        rng: random.Random,
        wall_ms: Callable[[], int],
        cache_decoded: Callable[[Mapping[bytes, Proposal]], None],
        sources: Callable[[], Sequence[NodeId]],
        wake: Callable[[], None],
        waiting_max: int,
        loss: QuorumLoss,
    ) -> None:
        self._me = me
        self._group = group
        self._peers = peers
        self._wall_ms = wall_ms
        self._cache_decoded = cache_decoded
        self._sources = sources
        self._wake = wake
        self._loss = loss
        self._is_checking_quorum = False
        self._now = reader()
        self._proposer = Proposer(rng, waiting_max=waiting_max)
        self._relays = RelaySelector(group, sources=sources, is_alive=lambda to: peers.silent_s(to) < UNRESPONSIVE_S)
        self._driver = Driver(self._proposer, self._perform)
        self._nursery: trio.Nursery | None = None
        self._tokens = itertools.count(1)
        self._pending: dict[int, tuple[_ReplyBatch, int]] = {}  # token → its batch, and its position in it
        self._arrived: dict[int, bytes] = {}  # payloads to append at the end of the batch, by token
        self._decoded: dict[bytes, Proposal] = {}  # the decoded form of each payload
        self._waiting: dict[NodeId, None] = {}  # their proposers, which wait to apply them locally
        self._finished: dict[int, Callable[[Outcome], None]] = {}
        self._is_alone = False  # no other request was pending when the last one was submitted
        server.register_inline(PROPOSE, self._serve)
        server.register(RELAY, self._serve_relayed)

    async def run(self) -> None:
        """Send and retry proposals until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self.note_change()  # set the initial leader, because an idle mesh reports no change
            await self._driver.run()

    async def propose(self, entry: Entry, *, deadline: float) -> Outcome:
        """Propose an entry with exactly-once semantics, and return its outcome no later than the deadline.

        Raises:
            ExhaustedError: Too many proposals are pending on this node.
            UsageError: The entry cannot be encoded and decoded again.
        """
        if self._loss.is_lost():
            await trio.sleep(REFUSAL_PAUSE_S)
            return Expired(None, REASON)
        token = next(self._tokens)
        waiting = OneShotFuture[Outcome]()
        was_alone, self._is_alone = self._is_alone, not self._finished
        self._finished[token] = waiting.set_result
        try:
            self._proposer.submit(trio.current_time(), token, entry, deadline)
            self._check_quorum_soon()
            if was_alone and self._is_alone:  # send now: no other request is likely to share the batch
                with self._peers.batch:
                    self._driver.flush()
            else:
                self._driver.wake()
            return await waiting.wait()
        finally:
            del self._finished[token]

    def propose_soon(self, entry: Entry, *, deadline: float, on_done: Callable[[Outcome], None]) -> None:
        """Propose an entry without waiting. `on_done` is called with the outcome, possibly before this returns."""
        if self._loss.is_lost():
            on_done(Expired(None, REASON))
            return
        token = next(self._tokens)

        def finish(outcome: Outcome) -> None:
            del self._finished[token]
            on_done(outcome)

        with self._peers.batch:
            self._proposer.submit(self._now(), token, entry, deadline)
            self._finished[token] = finish
            self._check_quorum_soon()
            self._driver.flush()

    def statistics(self) -> ProposalStatistics:
        return ProposalStatistics(self._proposer.proposals, self._proposer.retries)

    def complete(self, outcomes: Sequence[ProposalOutcome]) -> None:
        """Reply to the proposals appended on this node, now that they have been applied or lost."""
        for outcome in outcomes:
            batch, position = self._pending.pop(outcome.token)
            batch.answer(position, outcome_answer(outcome.index, outcome.result))

    def note_change(self) -> None:
        """Update the proposer after a possible change of leader or of this node's role in the group."""
        now = trio.current_time()
        self._proposer.set_leader(now, self._group.leader)
        # A replica learns of a new leader through Raft. An observer has to ask other nodes.
        self._proposer.set_candidates(now, () if self._group.mode is Mode.REPLICA else self._sources())
        self._driver.wake()
        self._check_quorum_soon()

    def _check_quorum_soon(self) -> None:
        if self._finished and self._group.leader is None and not self._is_checking_quorum and self._nursery is not None:
            self._is_checking_quorum = True
            self._nursery.start_soon(self._give_up_without_quorum)

    async def _give_up_without_quorum(self) -> None:
        """End the proposals that wait for a leader before their deadlines, once the quorum is known to be lost."""
        while self._finished and self._group.leader is None:
            if self._loss.is_lost():
                self._proposer.give_up()
                self._driver.wake()
            await trio.sleep(CHECK_QUORUM_EVERY_S)
        self._is_checking_quorum = False

    def _perform(self, output: ProposerOutput) -> None:
        assert self._nursery is not None
        for finished in output.finished:
            if finished.token in self._finished:
                self._finished[finished.token](finished.outcome)
        if len(output.attempts) == 1 and (only := output.attempts[0]).to == self._me:  # one client at the leader
            self._accept(only.to, (only.request,), partial(self._answered, (only.number,)))
            return
        by_node: dict[NodeId, list[Attempt]] = {}
        for attempt in output.attempts:
            by_node.setdefault(attempt.to, []).append(attempt)
        for to, attempts in by_node.items():
            for together in batches(attempts):
                if to == self._me:
                    numbers = [attempt.number for attempt in together]
                    self._accept(to, [attempt.request for attempt in together], partial(self._answered, numbers))
                else:
                    self._nursery.start_soon(self._send, to, together)

    def _answered(self, numbers: Sequence[int], answers: Sequence[Answer]) -> None:
        now = self._now()
        for number, answer in zip(numbers, answers, strict=True):
            self._proposer.answered(now, number, answer)
        self._driver.flush()

    async def _send(self, to: NodeId, attempts: Sequence[Attempt]) -> None:
        """Send a batch of proposals to another node in one RPC, through a relay if necessary."""
        numbers = [attempt.number for attempt in attempts]
        requests = tuple(attempt.request for attempt in attempts)
        deadline = attempts[0].deadline
        via = self._relays.next_hop(to)
        try:
            if via == to:
                answered = await self._peers.call(to, PROPOSE, ProposeRequests(requests), deadline=deadline)
            else:
                answered = await self._peers.call(via, RELAY, RelayedRequests(self._me, requests), deadline=deadline)
            if len(answered.answers) != len(numbers):
                raise ProtocolError(f"{len(answered.answers)} answers to {len(numbers)} requests")
        except FreecloudError as error:
            # An undecodable reply may come from a newer version that has applied the request.
            arrived = isinstance(error, UpgradeNeeded) or not isinstance(error, NEVER_ARRIVED)
            self._relays.note(via, ())
            for number in numbers:
                self._proposer.failed(trio.current_time(), number, arrived=arrived, reason=str(error))
            self._driver.wake()
        else:
            self._relays.note(via, answered.answers)
            self._answered(numbers, answered.answers)

    async def _serve_relayed(self, caller: Caller, relayed: RelayedRequests) -> ProposeAnswers:
        """Handle relayed proposals: accept or refuse them here, or forward them towards the leader."""
        onward = self._relays.onward(relayed.proposer, caller.node_id)
        if onward is None or onward == self._me:
            waiting = OneShotFuture[Sequence[Answer]]()
            self._accept(relayed.proposer, relayed.requests, waiting.set_result)
            return ProposeAnswers(tuple(await waiting.wait()))
        answered = ProposeAnswers(())
        try:
            answered = await self._peers.call(onward, RELAY, relayed, deadline=caller.deadline)
        finally:
            self._relays.note(onward, answered.answers)
        return answered

    def _serve(self, caller: Caller, request: ProposeRequests, on_done: Callable[[ProposeAnswers], None]) -> None:
        self._waiting[caller.node_id] = None
        self._accept(caller.node_id, request.requests, lambda answers: on_done(ProposeAnswers(tuple(answers))))

    def _accept(self, proposer: NodeId, requests: Sequence[ProposeRequest], on_done: OnAnswers) -> None:
        """Append the requests if this node leads, or else refuse them. Call `on_done` once all have a result.

        They are written together, so they usually finish together. `on_done` is always called eventually, because a
        leader that cannot commit soon steps down.
        """
        if not requests:
            raise ProtocolError("a call without a request")
        if not self._group.is_leader:
            leader = self._group.leader
            on_done(
                [NotTaken(leader if leader != self._me else None, "this node is not the leader", is_permanent=False)]
                * len(requests)
            )
            return
        batch = _ReplyBatch(len(requests), on_done)
        wall_ms = self._wall_ms()
        for position, request in enumerate(requests):
            try:
                payload, proposal = proposal_of(proposer, request, wall_ms)
            except FreecloudError as error:
                batch.answer(position, NotTaken(None, str(error), is_permanent=True))
                continue
            token = next(self._tokens)
            self._arrived[token] = payload
            self._decoded[payload] = proposal
            self._pending[token] = batch, position
        self._peers.batch.run_at_end(self._append)

    def _append(self) -> None:
        """Propose all requests from one network read to Raft as one batch, even if they came in several RPCs."""
        arrived, decoded, waiting = self._arrived, self._decoded, self._waiting
        self._arrived, self._decoded, self._waiting = {}, {}, {}
        refused = self._group.propose(self._now(), arrived) if arrived else {}
        for token, refusal in refused.items():
            batch, position = self._pending.pop(token)
            batch.answer(position, not_taken(refusal))
            decoded.pop(arrived[token], None)
        for node_id in waiting:
            self._group.send_commit_soon(node_id)
        self._cache_decoded(decoded)
        self._wake()


class _ReplyBatch:
    """Collects the replies to one batch of proposals, and invokes a callback when all are present."""

    def __init__(self, count: int, on_done: OnAnswers) -> None:
        self._answers: list[Answer | None] = [None] * count
        self._missing = count
        self._on_done = on_done

    def answer(self, position: int, answer: Answer) -> None:
        self._answers[position] = answer
        self._missing -= 1
        if not self._missing:
            self._on_done([answer for answer in self._answers if answer is not None])
