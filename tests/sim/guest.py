"""A member whose machine is not simulated, only its requests: an observer's client, asking through any node.

It goes by what it is told, as it has no copy of the ledger. It is on the same network: what it sends, and what it is
answered, may be lost.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial

from consensus.ledger.ledger_entries import Entry
from consensus.proposals.proposer import Attempt, Proposer
from mesh.names import NodeId
from tests.sim.client import Answer
from tests.sim.identities import node_id
from tests.sim.node import Node
from tests.sim.proposing import Told, answer_of
from tests.sim.world import World

WAY_S = 0.01


class Guest:
    """One guest's requests, by the real `Proposer`; its clock is the true one."""

    def __init__(self, world: World, name: str, rng: random.Random) -> None:
        self._world, self._rng = world, rng
        self._me = node_id(name)
        self._hosts: dict[NodeId, str] = {node_id(known): known for known in world.hosts}
        self._proposer = Proposer(rng)
        self._told: dict[int, Callable[[Answer], None]] = {}
        self._tokens = 0
        self._epoch = 0
        self._wake_at = 0.0

    def propose(self, entry: Entry, timeout_s: float, done: Callable[[Answer], None]) -> None:
        """Have the entry applied once; `done` tells what is known of it, at the deadline at the latest."""
        now = self._world.agenda.now
        self._tokens += 1
        self._told[self._tokens] = done
        self._proposer.set_candidates(now, tuple(self._hosts))
        self._proposer.submit(now, self._tokens, entry, now + timeout_s)
        self._perform()

    def _perform(self) -> None:
        output = self._proposer.take_output()
        for finished in output.finished:
            self._told.pop(finished.token)(answer_of(finished.outcome, self._epoch))
        for attempt in output.attempts:
            self._try(attempt)
        due = self._proposer.next_deadline()
        if due != self._wake_at and self._told:
            self._wake_at = due
            self._world.agenda.at(due, self._wake, due)

    def _wake(self, due: float) -> None:
        if due == self._wake_at:
            self._wake_at = 0.0
            self._proposer.tick(self._world.agenda.now)
            self._perform()

    def _try(self, attempt: Attempt) -> None:
        host = self._world.hosts[self._hosts[attempt.to]]
        node = host.process
        if not isinstance(node, Node):
            self._world.agenda.after(WAY_S, self._failed, attempt.number)
        elif not self._is_lost():
            answered = partial(self._answered, attempt.number)
            self._world.later(host, WAY_S, lambda: node.proposing.take(self._me, attempt.request, answered))

    def _is_lost(self) -> bool:
        return self._rng.random() < self._world.network.options.loss

    def _failed(self, number: int) -> None:
        self._proposer.failed(self._world.agenda.now, number, arrived=False, reason="nobody is there")
        self._perform()

    def _answered(self, number: int, response: object) -> None:
        if isinstance(response, Told) and not self._is_lost():
            self._world.agenda.after(WAY_S, self._take, number, response)

    def _take(self, number: int, told: Told) -> None:
        self._epoch = told.epoch
        self._proposer.answered(self._world.agenda.now, number, told.answer.answer)
        self._perform()
