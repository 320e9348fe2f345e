"""The client half of a simulated node: the real `Proposer`, with the world's calls for a network.

What `consensus/proposals/proposals.py` does with trio is done here with the agenda: attempts go to whoever leads, by
way of others if need be, or are taken here; a request that is appended waits for what the group says of it.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

from consensus.ledger.ledger_entries import Done, Entry, Refused
from consensus.proposals.forwarding import RelaySelector
from consensus.proposals.messages import (
    Answer,
    NotTaken,
    ProposeAnswer,
    ProposeRequest,
    RelayedRequests,
    not_taken,
    outcome_answer,
    proposal_of,
)
from consensus.proposals.proposer import ATTEMPT_S, Attempt, Decided, Expired, Proposer, Rejected, Unknown
from consensus.proposals.proposer import Outcome as Ending
from consensus.replica.group_effects import Mode
from mesh.errors import ExhaustedError
from mesh.names import NodeId
from tests.sim import client
from tests.sim.group_host import Seated
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.rpc import Rpc
from tests.sim.steps import Step
from tests.sim.world import World

Tell = Callable[[client.Answer], None]

TOGETHER_S = 0.0005
"""What comes within this time stands for what one read of a link brings: it is appended together."""


@dataclass(frozen=True, slots=True)
class Told:
    """An answer on its way, with what the checkers have to know of it: which epoch's indexes it speaks of."""

    answer: ProposeAnswer
    epoch: int


class Proposing:
    """One life's requests to one group, and those of others that arrive here."""

    def __init__(self, world: World, host: Host, rpc: Rpc, seat: Seated, names: Mapping[NodeId, str]) -> None:
        self._world, self._host, self._rpc, self._seat, self._names = world, host, rpc, seat, names
        self._me = node_id(host.name)
        rng = random.Random(f"{world.options.seed}:proposer:{seat.life}")
        self.proposer = Proposer(rng, waiting_max=world.options.constants.waiting_max)
        self._detours = RelaySelector(
            seat.group,
            sources=seat.helpers,
            is_alive=lambda other: seat.is_linked(names[other]),
        )
        self._tokens = 0
        self._arrived: list[tuple[NodeId, ProposeRequest, Callable[[object], None]]] = []
        self._told: dict[int, Tell] = {}
        self._answered_in = 0  # the epoch of the newest answer
        self.due = self.proposer.next_deadline()  # as of the last `_perform`
        self._propose_method, self._relay_method = f"{seat.calls}.propose", f"{seat.calls}.relay"
        rpc.register(self._propose_method, self._serve)
        rpc.register(self._relay_method, self._serve_relayed)

    @property
    def waiting(self) -> int:
        """Requests without an answer."""
        return len(self._told)

    def propose(self, entry: Entry, timeout_s: float, done: Tell) -> None:
        """Have the entry applied once; `done` tells what is known of it, at the deadline at the latest."""
        self._tokens += 1
        now = self._seat.now()
        try:
            self.proposer.submit(now, self._tokens, entry, now + timeout_s)
        except ExhaustedError as error:
            done(client.Answer(Outcome.NOTHING, 0, error.stable_code))
            return
        self._told[self._tokens] = done
        self._perform()

    def note_change(self) -> None:
        """The leader, or this node's part in the group, may be another."""
        now = self._seat.now()
        group = self._seat.group
        self.proposer.set_leader(now, group.leader)
        self.proposer.set_candidates(now, () if group.mode is Mode.REPLICA else self._seat.helpers())
        self._perform()

    def wake(self) -> None:
        self.proposer.tick(self._seat.now())
        self._perform()

    def _perform(self) -> None:
        output = self.proposer.take_output()
        for finished in output.finished:
            told = self._told.pop(finished.token, None)
            if told is not None:
                told(answer_of(finished.outcome, self._answered_in))
        for attempt in output.attempts:
            self._try(attempt)
        self.due = self.proposer.next_deadline()

    def _try(self, attempt: Attempt) -> None:
        via = attempt.to if attempt.to == self._me else self._detours.next_hop(attempt.to)

        def answered(response: object | None) -> None:
            now = self._seat.now()
            if isinstance(response, Told):
                self._answered_in = response.epoch
                self.proposer.answered(now, attempt.number, response.answer.answer)
            else:
                self.proposer.failed(now, attempt.number, arrived=True, reason="no answer came")
            self._perform()

        if attempt.to == self._me:
            # Not within the call that made the attempt: the machine is in the middle of its own thoughts.
            self._world.later(self._host, 0.0, lambda: self.take(self._me, attempt.request, answered))
        else:
            timeout_s = max(0.0, attempt.deadline - self._seat.now())
            if via == attempt.to:
                self._call(via, self._propose_method, attempt.request, timeout_s, answered)
            else:
                relayed = RelayedRequests(self._me, (attempt.request,))
                self._call(via, self._relay_method, relayed, timeout_s, answered)

    def _call(
        self, via: NodeId, method: str, request: object, timeout_s: float, done: Callable[[object], None]
    ) -> None:
        def answered(response: object | None) -> None:
            self._detours.note(via, (response.answer.answer,) if isinstance(response, Told) else ())
            done(response)

        self._rpc.call(self._names[via], method, request, timeout_s, answered)

    def _serve_relayed(self, source: str, relayed: object, answer: Callable[[object], None]) -> None:
        assert isinstance(relayed, RelayedRequests)
        onward = self._detours.onward(relayed.proposer, node_id(source))
        if onward is None or onward == self._me:
            self.take(relayed.proposer, relayed.requests[0], answer)
        else:
            self._call(onward, self._relay_method, relayed, ATTEMPT_S, answer)

    def _serve(self, source: str, request: object, answer: Callable[[object], None]) -> None:
        assert isinstance(request, ProposeRequest)
        self.take(node_id(source), request, answer)

    def take(self, proposer: NodeId, request: ProposeRequest, answer: Callable[[object], None]) -> None:
        """If this node leads: append the request, with all that come within a moment, and tell its end."""
        if not self._arrived:
            self._world.later(self._host, TOGETHER_S, self._append)
        self._arrived.append((proposer, request, answer))

    def _append(self) -> None:
        arrived, self._arrived = self._arrived, []
        group = self._seat.group
        told = [partial(self._tell, answer) for _, _, answer in arrived]
        if not group.is_leader:
            leader = group.leader if group.leader != self._me else None
            for tell in told:
                tell(NotTaken(leader, "this node does not lead", is_permanent=False))
            return
        payloads = [self._payload(proposer, request) for proposer, request, _ in arrived]
        self._world.reached(self._host, Step.TAKEN, payloads)
        settles = [partial(self._settle, tell, payload) for tell, payload in zip(told, payloads, strict=True)]
        for tell, refusal in zip(told, self._seat.propose(*zip(payloads, settles, strict=True)), strict=True):
            if refusal is not None:
                tell(not_taken(refusal))

    def _payload(self, proposer: NodeId, request: ProposeRequest) -> bytes:
        payload, proposal = proposal_of(proposer, request, self._host.clock.wall_ms())
        self._seat.state.cache_decoded({payload: proposal})
        return payload

    def _settle(self, tell: Callable[[Answer], None], payload: bytes, index: int, result: bytes | None) -> None:
        applied = [] if result is None else [payload]
        self._world.reached(self._host, Step.APPLIED, applied)
        tell(outcome_answer(index, result))
        self._world.reached(self._host, Step.ANSWERED, applied)

    def _tell(self, answer: Callable[[object], None], one: Answer) -> None:
        answer(Told(ProposeAnswer(one), self._seat.epoch()))


def answer_of(ending: Ending, epoch: int) -> client.Answer:
    """How a request's end looks to a client."""
    match ending:
        case Decided(index=index, result=Done(detail=detail)):
            return client.Answer(Outcome.DONE, index, detail, epoch)
        case Decided(index=index, result=Refused(code=code)):
            return client.Answer(Outcome.REFUSED, index, code, epoch)
        case Expired(reason=reason) | Rejected(reason=reason):
            return client.Answer(Outcome.NOTHING, 0, reason)
        case Unknown(reason=reason):
            return client.Answer(Outcome.UNKNOWN, 0, reason)
    raise AssertionError(f"no such ending: {ending}")
