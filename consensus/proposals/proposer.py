"""An I/O-free state machine that delivers proposals to the current leader with exactly-once semantics.

A request whose reply is lost may have been applied. A retry with the same session and sequence number gets the cached
result, so the proposer retries, across leader changes, until it has a reply or the deadline passes. The outcome is then
"unknown" if any attempt may have arrived, and otherwise "no quorum". After an unknown outcome the session is discarded,
because its next sequence number is uncertain.

A session carries one request at a time. Sessions are opened on demand, up to a limit, each by its own log entry (thesis
§6.3).
"""

from __future__ import annotations

import random
from collections.abc import Sequence

from consensus.ledger.ledger_entries import CreateMesh, Done, Entry, Noop, OpenSession, Refused, Result
from consensus.proposals.messages import NO_SESSION, Answer, Applied, Lost, NotTaken, ProposeRequest, encode_entry
from consensus.proposals.request_queue import OwnSession, Request, RequestQueue
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId

SESSIONS_MAX = 64
"""Client sessions per node, and therefore its proposals in flight. The cluster state keeps 10,000 for all nodes."""

WAITING_MAX = 1024

ATTEMPT_S = 2.0
"""Timeout before a proposal attempt is retried. A commit takes milliseconds, and an election about a second."""

MARGIN_S = 0.05
"""An attempt times out this long before its request, so that an unsent request is not reported as outcome unknown."""

RETRY_S_MIN, RETRY_S_MAX = 0.02, 0.5

SESSION_UNKNOWN = "session.unknown"
SESSION_SEQUENCE = "session.sequence"


@dataclass(frozen=True, slots=True)
class Attempt:
    """Asks the I/O layer to send a proposal to the presumed leader, `to`.

    Report the result to `Proposer.answered` or `Proposer.failed`, with this attempt's `number`.
    """

    number: int
    to: NodeId
    request: ProposeRequest
    deadline: float


@dataclass(frozen=True, slots=True)
class Decided:
    """A proposal's outcome: its entry was applied exactly once, though the state machine may have refused it."""

    index: int
    result: Result


@dataclass(frozen=True, slots=True)
class Expired:
    """A proposal's outcome: the deadline passed, and no leader can have accepted it."""

    leader: NodeId | None
    reason: str


@dataclass(frozen=True, slots=True)
class Unknown:
    """A proposal's outcome: its entry may or may not have been applied."""

    reason: str


@dataclass(frozen=True, slots=True)
class Rejected:
    """A proposal's outcome: no leader will accept its entry, for example because it is too large."""

    reason: str


Outcome = Decided | Expired | Unknown | Rejected


@dataclass(frozen=True, slots=True)
class Finished:
    token: int
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class ProposerOutput:
    attempts: tuple[Attempt, ...]
    finished: tuple[Finished, ...]


class Proposer:
    """Tracks one node's pending proposals, assigns client sessions to them, and retries them.

    Args:
        rng: For the jitter of retries.
        waiting_max: The limit on unfinished requests; further ones are refused.
    """

    def __init__(self, rng: random.Random, *, waiting_max: int = WAITING_MAX) -> None:
        self._rng = rng
        self._waiting_max = waiting_max
        self._waiting = RequestQueue()
        self._jobs: list[Request] = []  # requests that are ready to send or in flight
        self._free: list[OwnSession] = []
        self._sessions = 0
        self._opening = 0
        self._numbers = 0
        self._leader: NodeId | None = None  # the node to try first; follows redirects
        self._known_leader: NodeId | None = None  # the leader given to `set_leader`, regardless of redirects
        self._candidates: tuple[NodeId, ...] = ()
        self._next_candidate = 0
        self._attempts: list[Attempt] = []
        self._finished: list[Finished] = []
        self.proposals = 0
        """Number of proposals submitted and accepted for sending."""
        self.retries = 0
        """Number of attempts after the first, over all proposals."""

    # --- inputs -----------------------------------------------------------------------------------------------

    def submit(self, now: float, token: int, entry: Entry, deadline: float) -> None:
        """Submit an entry. A `Finished` output with `token` reports its outcome, no later than the deadline.

        Raises:
            ExhaustedError: Too many proposals are pending; the entry was not submitted.
            UsageError: The entry cannot be encoded and decoded again.
        """
        if len(self._waiting) + len(self._jobs) >= self._waiting_max:
            why = f"the limit is {self._waiting_max} per node"
            raise ExhaustedError("too many changes are waiting to be committed", why=why, code="limit.proposals")
        needs_session = not isinstance(entry, OpenSession | CreateMesh | Noop)
        job = Request(token, encode_entry(entry), needs_session, deadline, next_at=now)
        self.proposals += 1
        if job.needs_session:
            self._waiting.insert(len(self._waiting), job)
        else:
            self._jobs.append(job)
        self._pump(now)

    def set_leader(self, now: float, leader: NodeId | None) -> None:
        """Set the known leader. Pending requests go to a new one immediately, because the old one may never reply."""
        self._known_leader = leader
        if leader == self._leader:
            return
        self._leader = leader
        if leader is None:
            return
        for job in self._jobs:
            if job.attempt is not None and job.target != leader:
                self._abandon_attempt(job, arrived=True)
            if job.attempt is None:
                job.next_at = now
                job.tries = 0
        self._pump(now)

    def set_candidates(self, now: float, candidates: Sequence[NodeId]) -> None:
        """Set the nodes to try in turn while no leader is known. They may accept a request or redirect it."""
        self._candidates = tuple(candidates)
        self._pump(now)

    def answered(self, now: float, number: int, answer: Answer) -> None:
        """Handle the reply to attempt `number`: finish, redirect or retry its request."""
        job = self._job_of(number)
        if job is None:
            return
        match answer:
            case Applied(index=index, result=result):
                self._handle_result(now, job, index, result)
            case Lost():
                self._abandon_attempt(job, arrived=True)
                job.reason = "the leader stepped down"
                self._retry_later(now, job)
            case NotTaken(is_permanent=True) if job.may_have_arrived:  # an earlier leader may have accepted it
                self._end(job, Unknown(answer.reason))
            case NotTaken(is_permanent=True):
                self._end(job, Rejected(answer.reason))
            case _:
                self._redirect(now, job, answer.leader, answer.reason)
        self._pump(now)

    def failed(self, now: float, number: int, *, arrived: bool, reason: str) -> None:
        """Schedule a retry after an attempt got no reply. `arrived` means that the request may have been delivered."""
        job = self._job_of(number)
        if job is None:
            return
        target = job.target
        self._abandon_attempt(job, arrived=arrived)
        job.reason = reason
        if target == self._leader:
            self._leader = None
        self._retry_later(now, job)
        self._pump(now)

    def tick(self, now: float) -> None:
        for job in [*self._jobs, *self._waiting]:
            if now >= job.deadline:
                self._expire(job)
            elif now >= job.attempt_until:
                self._abandon_attempt(job, arrived=True)
                job.reason = "the leader is not responding"
                self._retry_later(now, job)
        self._pump(now)

    def give_up(self) -> None:
        """End all requests as if their deadlines had passed, because the quorum is lost."""
        self._leader = None
        for job in [*self._waiting, *self._jobs]:
            self._expire(job)

    # --- outputs ----------------------------------------------------------------------------------------------

    def next_deadline(self) -> float:
        first = self._waiting.first_deadline()
        for job in self._jobs:
            first = min(first, job.deadline, job.attempt_until if job.attempt is not None else job.next_at)
        return first

    def take_output(self) -> ProposerOutput:
        output = ProposerOutput(tuple(self._attempts), tuple(self._finished))
        self._attempts.clear()
        self._finished.clear()
        return output

    @property
    def in_flight(self) -> int:
        """The number of submitted proposals that have not finished."""
        return len(self._waiting) + sum(job.token is not None for job in self._jobs)

    # --- sending ----------------------------------------------------------------------------------------------

    def _pump(self, now: float) -> None:
        """Assign free Raft client sessions to waiting proposals, open more if needed, and send the due proposals."""
        while self._waiting and self._free:
            job = self._waiting.take()
            job.session = self._free.pop()
            job.session.sequence += 1
            self._jobs.append(job)
        while self._opening < len(self._waiting) and self._sessions + self._opening < SESSIONS_MAX:
            # Use the latest deadline of the waiting requests; after it, none of them needs the session.
            deadline = max(job.deadline for job in self._waiting)
            self._jobs.append(Request(None, encode_entry(OpenSession()), False, deadline, next_at=now))
            self._opening += 1
        for job in self._jobs:
            if job.attempt is None and now >= job.next_at:
                self._send(now, job)

    def _send(self, now: float, job: Request) -> None:
        until = min(job.deadline - MARGIN_S, now + ATTEMPT_S)
        if until <= now:
            job.next_at = NO_DEADLINE  # too late for another attempt
            return
        to = self._leader
        if to is None and self._candidates:
            to = self._candidates[self._next_candidate % len(self._candidates)]
            self._next_candidate += 1
        # A new leader refuses requests until its first entry commits, and is not announced again then. So retry it.
        to = to or self._known_leader
        if to is None:
            job.next_at = now + RETRY_S_MAX
            return
        self._numbers += 1
        self.retries += job.was_sent
        job.attempt, job.target, job.was_sent = self._numbers, to, True
        job.attempt_until = until + MARGIN_S
        session_id = job.session.session_id if job.session is not None else NO_SESSION
        sequence = job.session.sequence if job.session is not None else 0
        request = ProposeRequest(session_id, sequence, job.entry)
        self._attempts.append(Attempt(self._numbers, to, request, until))

    def _abandon_attempt(self, job: Request, *, arrived: bool) -> None:
        job.may_have_arrived = job.may_have_arrived or arrived
        job.attempt, job.target = None, None
        job.attempt_until = NO_DEADLINE

    def _retry_later(self, now: float, job: Request) -> None:
        pause_s = min(RETRY_S_MAX, RETRY_S_MIN * 2.0 ** min(job.tries, 10))
        job.tries += 1
        job.next_at = now + pause_s * (0.5 + self._rng.random())

    def _redirect(self, now: float, job: Request, leader: NodeId | None, reason: str) -> None:
        """Handle a retryable refusal: follow the redirect to another leader, or back off."""
        target = job.target
        self._abandon_attempt(job, arrived=False)
        job.reason = reason
        if leader is not None and leader != target:
            self._leader = leader
            if job.tries < 3:  # stop immediate retries if two nodes redirect to each other
                job.tries += 1
                job.next_at = now
                return
        elif leader is None and target == self._leader:
            self._leader = None
        self._retry_later(now, job)

    # --- completion ---------------------------------------------------------------------------------------------

    def _handle_result(self, now: float, job: Request, index: int, result: Result) -> None:
        if job.token is None:
            self._handle_session(now, job, result)
            return
        if isinstance(result, Refused) and result.code in (SESSION_UNKNOWN, SESSION_SEQUENCE):
            self._drop_session(job)
            if job.may_have_arrived:
                self._end(job, Unknown("the request's session has expired"))
                return
            self._jobs.remove(job)
            self._abandon_attempt(job, arrived=False)
            self._waiting.insert(0, job)
            return
        self._end(job, Decided(index, result))

    def _handle_session(self, now: float, job: Request, result: Result) -> None:
        if isinstance(result, Done):
            self._jobs.remove(job)
            self._opening -= 1
            self._sessions += 1
            self._free.append(OwnSession(bytes.fromhex(result.detail)))
            return
        # Only a trusted member may open a session. Retry, because this node may become one.
        self._abandon_attempt(job, arrived=False)
        job.reason = result.what
        for waiting in self._waiting:
            waiting.reason = result.what
        self._retry_later(now, job)

    def _expire(self, job: Request) -> None:
        if job.may_have_arrived or job.attempt is not None:
            self._end(job, Unknown(job.reason if job.attempt is None else "the leader is not responding"))
        else:
            self._end(job, Expired(self._leader, self._reason_of(job)))

    def _reason_of(self, job: Request) -> str:
        """Return why a proposal is stuck, for its error message.

        If it is waiting for a Raft client session, return why opening that session is stuck.
        """
        opening = next((other for other in self._jobs if other.token is None), None)
        return opening.reason if job.is_queued and opening is not None else job.reason

    def _end(self, job: Request, outcome: Outcome) -> None:
        if job in self._jobs:
            self._jobs.remove(job)
        else:
            self._waiting.remove(job)
        if job.token is None:
            self._opening -= 1
            return
        if job.session is not None:
            if isinstance(outcome, Decided):
                self._free.append(job.session)
                job.session = None
            elif isinstance(outcome, Expired | Rejected):
                job.session.sequence -= 1  # no leader accepted this sequence number, so reuse it
                self._free.append(job.session)
                job.session = None
            else:
                self._drop_session(job)
        self._finished.append(Finished(job.token, outcome))

    def _drop_session(self, job: Request) -> None:
        """Discard a proposal's Raft client session, because it has expired or its next sequence number is uncertain."""
        job.session = None
        self._sessions -= 1

    def _job_of(self, number: int) -> Request | None:
        for job in self._jobs:
            if job.attempt == number:
                return job
        return None
