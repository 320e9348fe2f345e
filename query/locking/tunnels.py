"""The connections (tunnels) that carry lock messages between SQL processes: one from each follower to the leader."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable
from functools import partial

import trio

from mesh.errors import FreecloudError, ProtocolError, UpgradeNeeded
from query.access import NEWEST_S, Access
from query.channel.messages import AboutLocks, Closed, KeeperAt, Passed, ReplicaRole
from query.execution.concurrency.locks import RowLocks
from query.locking.advisory.messages import Reply, ToManager
from query.locking.advisory.node import AdvisoryNode, Link
from query.locking.client import LockClient
from query.locking.guesses import GuessChecker
from query.locking.manager import HOLDERS_MAX, LockManager
from query.locking.messages import LOCKS, FromKeeper, Granted, PartTime, Permitted, Tenure, ToKeeper, WantsPermit
from query.store.entries import SQL
from query.store.lock_epochs import SUB_EPOCHS, RevokeLocks, sub_epoch

logger = logging.getLogger(__name__)


class TunnelEnds:
    """Dispatches the lock messages that this SQL process exchanges with other nodes through the local daemon.

    Args:
        locks: The process's lock table.
        access: Access to the local node.
        say: Sends a message to the daemon.
    """

    def __init__(self, locks: RowLocks, access: Access, say: Callable[[Passed | Closed], None]) -> None:
        self._locks, self._access, self._say = locks, access, say
        self._to_keeper = 0
        self._checker = GuessChecker(access)
        self._keepers: dict[int, LockManager] = {}
        self._part_time: set[int] = set()  # the tunnels from such nodes
        self._must_introduce = False  # this part-time node has sent nothing through its tunnel yet
        self._advisory = locks.advisory = AdvisoryNode(locks, access)
        locks.remote_holders = lambda: (each for keeper in self._keepers.values() for each in keeper.holders.values())
        self.heard = 0
        """How often other nodes have wanted something."""
        self._begin_tenure()

    @property
    def keeps_any(self) -> bool:
        """Whether another node's transaction has locks here, or this one a permit: to end would be a lapse."""
        if self._advisory.manages_any or (self._locks.keeper is not None and self._locks.keeper.permits):
            return True
        return any(keeper.holders or keeper.permits for keeper in self._keepers.values())

    def tick(self) -> None:
        """To be called every few seconds."""
        if self._locks.keeper is not None:
            self._locks.keeper.permits.tick()

    def take(self, message: AboutLocks) -> None:
        """What the daemon says."""
        locks = self._locks
        match message:
            case KeeperAt(tunnel, is_leader, is_part_time):
                before, self._to_keeper = locks.keeper, tunnel
                locks.is_part_time = self._must_introduce = is_part_time and not is_leader
                locks.go_by(LockClient(locks, partial(self._pass, tunnel)) if tunnel else None)
                if is_leader:
                    self._advisory.lead()
                elif locks.keeper is not None:
                    self._advisory.follow(Link(partial(self._pass, tunnel), locks.keeper.name_of))
                else:
                    self._advisory.follow(None)
                if before is not None:  # last, because its callbacks may start statements
                    before.end()
            case ReplicaRole(is_replica):
                locks.is_replica = is_replica
            case Closed(tunnel):
                self._close(tunnel)
            case Passed(tunnel, payload, is_current):
                try:
                    self._hear(tunnel, payload, is_current=is_current)
                except (ProtocolError, UpgradeNeeded) as error:
                    logger.warning("invalid lock message from another node: %s", error)
                    self._say(Closed(tunnel))
        locks.are_handed_on = bool(self._keepers)

    def _close(self, tunnel: int) -> None:
        """Pass a node's locks on, after fencing its commits that may still be under way."""
        if (keeper := self._keepers.get(tunnel)) is None:
            return
        if not keeper.holders or tunnel not in self._part_time:
            self._release(tunnel, is_fenced=not (keeper.holders or keeper.permits))
            return

        def release(result: str | FreecloudError) -> None:
            if isinstance(result, FreecloudError):
                logger.info("could not revoke the locks of a part-time node, so a new lock epoch begins: %s", result)
            self._release(tunnel, is_fenced=not isinstance(result, FreecloudError))

        entry = SQL.encode(RevokeLocks(sub_epoch(self._tenure, tunnel)))
        if not self._access.propose_soon(entry, deadline=trio.current_time() + NEWEST_S, tell=release):
            self._release(tunnel, is_fenced=False)

    def _release(self, tunnel: int, *, is_fenced: bool) -> None:
        if (keeper := self._keepers.pop(tunnel, None)) is None:
            return
        self._part_time.discard(tunnel)
        if not is_fenced:
            self._begin_tenure()
        self._advisory.disconnect(tunnel)
        keeper.end()
        self._locks.are_handed_on = bool(self._keepers)

    def _begin_tenure(self) -> None:
        self._tenure = self._locks.tenure = (1 + secrets.randbelow(2**62 // SUB_EPOCHS)) * SUB_EPOCHS
        for tunnel in self._keepers:
            self._tell_tenure(tunnel)

    def _tell_tenure(self, tunnel: int) -> None:
        self._pass(tunnel, Tenure(sub_epoch(self._tenure, tunnel) if tunnel in self._part_time else self._tenure))

    def _hear(self, tunnel: int, payload: bytes, *, is_current: bool) -> None:
        said: object = LOCKS.decode(payload)
        if tunnel == self._to_keeper and self._locks.keeper is not None:
            if isinstance(said, Granted):
                self._locks.keeper.take(said, is_current=is_current)
            elif isinstance(said, Permitted):
                self._locks.keeper.permits.take(said)
            elif isinstance(said, Tenure):
                self._locks.keeper.tenure = said.number
            elif isinstance(said, Reply) and self._advisory.link is not None:
                self._advisory.link.take(said)
            else:
                raise ProtocolError("unexpected request from the lock manager")
            return
        if not isinstance(said, ToKeeper | ToManager):
            raise ProtocolError("unexpected reply sent to the lock manager")
        if tunnel not in self._keepers:
            self._keepers[tunnel] = LockManager(self._locks, self._access, self._checker, partial(self._pass, tunnel))
            if isinstance(said, PartTime):
                self._part_time.add(tunnel)
            self._tell_tenure(tunnel)
        self.heard += 1
        if isinstance(said, PartTime):
            return
        if isinstance(said, WantsPermit):
            if tunnel not in self._part_time:  # a sleeping node could not give it back
                self._keepers[tunnel].permits.take(said)
        elif isinstance(said, ToManager):
            if len(holders := self._keepers[tunnel].holders) > HOLDERS_MAX:
                raise ProtocolError("too many transactions hold locks")
            self._advisory.serve(tunnel, partial(self._pass, tunnel), holders, said)
        else:
            self._keepers[tunnel].take(said)

    def _pass(self, tunnel: int, said: ToKeeper | FromKeeper | ToManager | Reply) -> None:
        if self._must_introduce and tunnel == self._to_keeper:  # not sooner, because a message starts a SQL process
            self._must_introduce = False
            self._say(Passed(tunnel, LOCKS.encode(PartTime())))
        self._say(Passed(tunnel, LOCKS.encode(said)))
