"""Keeps the process of a standby or a joiner connected to the primary."""

from __future__ import annotations

import trio

from consensus.ledger.features.volume_records import Replication
from daemon.apps.volumes.messages import Follow
from daemon.apps.volumes.replication import streams
from daemon.apps.volumes.replication.running import RunningMember
from mesh.backoff import Backoff
from mesh.errors import FreecloudError

DIAL_FIRST_S, DIAL_MAX_S = 0.02, 0.5
STABLE_S = 2.0


class RunningFollower(RunningMember):
    """One process of a member that is not the primary."""

    async def run(self) -> None:
        """Return when the member has been promoted or has left. Raise MemberError if its process fails."""
        await self._run_until_one_ends(self._follow_primary)

    def _has_role(self, replication: Replication) -> bool:
        return replication.primary.id != self._id

    async def _follow_primary(self) -> None:
        wait = self._changed.reader()
        while True:
            replication, duty = self._replication(), self._duty
            if replication is None or duty is None or duty.epoch != replication.epoch or duty.is_cut_off:
                await wait(trio.current_time() + DIAL_MAX_S)
                continue
            with self._streams.in_epoch(duty.epoch):
                await self._stream_in(replication)

    async def _stream_in(self, replication: Replication) -> None:
        """Open one stream after another, until the epoch ends."""
        context, primary = self._context, replication.primary
        request = Follow(self._app, self._id, primary.id, replication.epoch)
        backoff = Backoff(DIAL_FIRST_S, DIAL_MAX_S, stable_s=STABLE_S)
        while True:
            began = trio.current_time()
            try:
                await streams.follow(context.core.peers, self.process, primary, request)
            except FreecloudError as error:
                self.problem = f"cannot replicate from {context.name_of(primary.node)}: {error.what}"
            else:
                self.problem = ""
            await trio.sleep(backoff.failed(trio.current_time() - began))
