"""The SQL process, changed to offload every eligible statement to its worker: `python -m … CHANNEL LIFELINE …`.

Even short statements are offloaded, and the worker exits as soon as it is idle.
"""

from __future__ import annotations

import sys

from query.access import Access
from query.execution.fairness import SlowStatements
from query.execution.fast_path.fast_transaction import FastPathTransaction
from query.pgwire.limits import WireLimits
from query.pgwire.server import MakeSession
from query.process import main
from query.session.dispatch import offload
from query.session.sessions import Sessions
from query.worker import client
from query.worker.client import Worker


class NoTurns(SlowStatements):
    def gives(self, statement: int) -> bool:
        return False


def not_at_once(*_: object, **__: object) -> None:
    return None


def sessions_of(access: Access, worker: Worker, limits: WireLimits) -> MakeSession:
    sessions = Sessions(access, worker, limits=limits)
    sessions.turns = NoTurns()
    return sessions.begin


if __name__ == "__main__":
    FastPathTransaction.own_few = FastPathTransaction.change_now = not_at_once  # type: ignore[method-assign]
    offload.FETCHED_ROWS = -1
    client.PING_EVERY_S, client.PINGS_MAX, client.IDLE_S = 0.5, 60, 2.0
    sys.exit(main(sys.argv[1:], sessions_of))
