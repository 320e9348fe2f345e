"""A stale assignment is never applied after a newer one.

Of an exclusive app the whole mesh runs one replica after another: whoever starts one that was assigned before the
newest that ever ran has acted on a ledger of yesterday.
"""

from __future__ import annotations

from collections.abc import Callable

from scheduler.runtimes.messages import ReplicaPlan
from tests.sim.checkers.commands import Commands
from tests.sim.checkers.exclusive import Exclusive
from tests.sim.checkers.violation import Violation


class Instances:
    """Told of every run that a node starts.

    Args:
        is_given_up: Whether what this epoch agreed on at this index was lost with it: then what is older is
            in force again.
    """

    def __init__(self, is_given_up: Callable[[int, int], bool]) -> None:
        self.exclusive = Exclusive()
        self.commands = Commands()
        self._is_given_up = is_given_up
        self._newest: dict[str, tuple[int, int]] = {}

    def started(self, plan: ReplicaPlan, epoch: int) -> None:
        """A node starts a run of this replica."""
        if not plan.exclusive:
            return
        newest = self._newest.get(plan.app)
        if newest is None or self._is_given_up(*newest) or plan.assignment_index >= newest[1]:
            self._newest[plan.app] = (epoch, plan.assignment_index)
            return
        raise Violation(
            "stale-assignment",
            f"{plan.replica_id}, assigned at {plan.assignment_index}, is started after one assigned at {newest[1]}",
        )
