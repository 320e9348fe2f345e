"""Gives a process app the `$PORT` that it had before, because some programs save that with their data.

The cluster state has the port of an app with volumes, so the port follows a move. Each node also notes the port of
every app that runs on it, because an app can get its first volume while it runs.
"""

from __future__ import annotations

import json
import logging
import random
from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import KeepPort, for_volumes
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler import ports
from scheduler.agent.assignments import Ledger
from scheduler.agent.diagnosis import Cause
from scheduler.manifest.listening_spec import Listening
from scheduler.runtimes.messages import ReplicaPlan

logger = logging.getLogger(__name__)

LEDGER_S = 5.0


class KeptPorts:
    """Chooses the ports of this node's replicas, and stores those that apps keep.

    Args:
        ledger: None on an untrusted node, which has no volumes and keeps no ports.
        path: The file with this node's notes.
        held: Returns the ports that other runs than this plan's have been given, and the published ones.
    """

    def __init__(
        self,
        me: NodeId,
        ledger: Ledger | None,
        path: Path,
        rng: random.Random,
        held: Callable[[ReplicaPlan], set[int]],
    ) -> None:
        self._me, self._ledger, self._path = me, ledger, path
        self._rng, self._held = rng, held
        self._noted: dict[str, int] = {}
        self._saved: dict[str, int] = {}
        self._changed = trio.Event()

    def load(self) -> None:
        """Read the notes of an earlier daemon. Blocks."""
        with suppress(FileNotFoundError, ValueError):  # the running replicas' ports are noted again
            self._saved = json.loads(self._path.read_bytes())
        self._noted = dict(self._saved)

    def reserved(self) -> set[int]:
        """Return the ports that belong to apps, whether or not those run here now."""
        return {*self._noted.values(), *self._recorded().values()}

    def choose(self, plan: ReplicaPlan, previous: int) -> int:
        """Return the `$PORT` of a replica's next run, given that of its previous run or 0."""
        held = self._held(plan)
        if plan.container is None and self._ledger is not None:
            wanted = self._kept(plan.app)
            if not plan.volumes:
                wanted = previous or wanted
                held |= {port for app, port in self._recorded().items() if app != plan.app}
            if wanted and wanted not in held and ports.can_listen(wanted):
                return wanted
        return ports.free_port(self._rng, held | self.reserved())

    def note(self, plan: ReplicaPlan, port: int) -> None:
        """Note the `$PORT` of a running replica. An app with volumes keeps the one that it has."""
        if self._ledger is None or plan.container is not None or not port:
            return
        if not (plan.volumes and self._kept(plan.app)):
            self._noted[plan.app] = port
        self._changed.set()

    def missed(self, plan: ReplicaPlan, port: int) -> int:
        """Return the port of an app with volumes if a run has this other one instead, or else 0."""
        if plan.container is not None or not plan.volumes or not port:
            return 0
        kept = self._kept(plan.app)
        return 0 if kept == port else kept

    async def run(self) -> None:
        """Store the ports after each call of `note`. What fails is tried again after the next one."""
        while self._ledger is not None:
            await self._changed.wait()
            self._changed = trio.Event()
            state = self._ledger.state
            if self._noted != self._saved:
                await self._save({*state.apps, *state.volumes.apps})
            for app, port in list(self._noted.items()):
                record = state.volumes.apps.get(app)
                if record is not None and record.node == self._me and not record.port:
                    await self._record(self._ledger, KeepPort(app, port))

    async def _save(self, apps: Container[str]) -> None:
        self._noted = {app: port for app, port in self._noted.items() if app in apps}
        noted, fresh = dict(self._noted), trio.Path(self._path.with_suffix(".new"))
        try:
            await fresh.write_text(json.dumps(noted))
            await fresh.rename(self._path)
        except OSError as error:
            logger.warning("cannot save the ports of apps: %s", error)
        else:
            self._saved = noted

    async def _record(self, ledger: Ledger, change: KeepPort) -> None:
        try:
            await ledger.propose(for_volumes(change), deadline=trio.current_time() + LEDGER_S)
        except FreecloudError as error:  # as without a quorum, or during an upgrade; the note serves meanwhile
            logger.debug("cannot record the port of %s yet: %s", change.app, error)

    def _recorded(self) -> dict[str, int]:
        if self._ledger is None:
            return {}
        return {app: record.port for app, record in self._ledger.state.volumes.apps.items() if record.port}

    def _kept(self, app: str) -> int:
        return self._recorded().get(app) or self._noted.get(app, 0)


def following(listening: Listening, missed: int) -> Listening:
    """Return settings with which an app is also served if it listens on the kept port that it has missed, if any."""
    if not missed:
        return listening
    if listening.is_followed:
        return replace(listening, found_port=listening.found_port or missed)
    return replace(listening, is_followed=True, found_port=missed, is_settled=True)


def explain_taken(port: int) -> Cause:
    return Cause(f"the app's usual $PORT, {port}, is taken on this node, so it was given another", explained=True)
