"""Ends a fork in which each of two nodes is the only voter, because one was rolled back to a time when it was main.

A leader never pulls, so neither node would show its log to the other; see `consensus.raft.solo`. The node that has been
alone since the later entry has the newer data. It shows its position, and stops when that is refused.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from math import inf

import trio

from consensus.ledger.clone_checks import fenced_error
from consensus.ledger.ledger import Ledger
from consensus.raft.messages import Solo
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_effects import Fenced
from consensus.replica.host_pulls import PULL_LOG
from consensus.replica.pull import NEWER, PAST_THE_END, PullRequest
from mesh.errors import FreecloudError
from mesh.peers.peers import Peers

CHECK_EVERY_S = 2.0


async def watch_for_fork(ledger: Ledger, peers: Peers, wait: Callable[[float], Awaitable[None]]) -> None:
    """Check for a fork while this node is alone, until cancelled. `wait` returns when the cluster state changes."""
    while True:
        own = ledger.configuration.solo
        if own is not None and ledger.is_leader and ledger.pair is not None:
            if own.absent in peers.linked():
                await _check(ledger, peers, own)
            await trio.sleep(CHECK_EVERY_S)
        else:
            await wait(inf)


async def _check(ledger: Ledger, peers: Peers, own: Solo) -> None:
    """Ask the absent node of two whether it leads too.

    Raises:
        FencedError: It does, and lacks entries that this node has committed.
    """
    peer, status, deadline = own.absent, ledger.status(), trio.current_time() + CHECK_EVERY_S
    request = PullRequest(status.mesh_id, LEDGER_GROUP, status.epoch, PAST_THE_END, 0, 0)
    index, term = own.terms[0]
    try:
        answer = await peers.call(peer, PULL_LOG, request, deadline=deadline)
        other = answer.configuration.solo
        if answer.leader == peer and other is not None and other.terms[0][0] < index:
            await peers.call(peer, PULL_LOG, replace(request, after_index=index, after_term=term), deadline=deadline)
    except FreecloudError as error:  # after any other error, the next check asks again
        if error.stable_code == NEWER:
            raise fenced_error(Fenced("both nodes have continued alone after a rollback", is_newer=True)) from error
