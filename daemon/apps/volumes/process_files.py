"""Keeps the running processes of an app on the same files as its main replica."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from pathlib import Path

import trio

from daemon.apps.projects import UNFINISHED_PREFIX
from daemon.apps.projects.processes import current_release, process_apps
from daemon.apps.volumes.context import LEDGER_S, VolumeContext
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.secrets.records import change_secret
from gossip.record import ReplicaRemark
from mesh.errors import FailedError
from mesh.faults import Isolation
from scheduler.agent.replica import Replica
from scheduler.manifest.manifest import decode_manifest
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes import exchange
from scheduler.volumes.calls import NotMountedError

PAUSE_S, PAUSE_S_MAX = 1.0, 30.0
EXCHANGE_SHARE_MAX = 0.05
"""Of one core. The exchange is rarer on a node with large folders."""

RESTARTS_MAX = 8
"""The number of databases for which one replica is restarted. An app may create a new one at each start."""


class ProcessFiles:
    """Restarts a process when its main app's volumes change, and exchanges the files that no mount shares."""

    def __init__(self, context: VolumeContext) -> None:
        self._context = context
        self._restarted_for: dict[str, set[str]] = {}  # the paths of databases, by replica
        self._failures: dict[str, str] = {}  # the last one, by main app
        self._busy_s = 0.0

    async def run(self) -> None:
        runner, wait = self._context.runner, self._context.waiter()
        while True:
            self._restarted_for = {key: paths for key, paths in self._restarted_for.items() if runner.replica(key)}
            mains = {each.plan.main_app for each in runner.replicas() if each.plan.uses_main_volumes}
            self._failures = {main: text for main, text in self._failures.items() if main in mains}
            self._busy_s = 0.0
            for main in sorted(mains):
                with Isolation(f"sharing the volumes of {main} with its processes"):
                    await self._attend(main)
            if mains:
                await trio.sleep(min(max(PAUSE_S, self._busy_s / EXCHANGE_SHARE_MAX), PAUSE_S_MAX))
            else:
                await wait(inf)

    async def _attend(self, main: str) -> None:
        runner = self._context.runner
        replicas = [each for each in runner.replicas() if each.plan.volume_app == main and not each.retiring]
        for replica in replicas:
            may_restart = replica.plan.uses_main_volumes and replica.report.remark is not ReplicaRemark.COMPLETED
            if may_restart and _layout(runner.context.current_plan(replica.plan)) != _layout(replica.plan):
                await replica.restart_in_place()
        try:
            unlinked = await self._exchange(main)
        except NotMountedError:
            return  # the replicas are about to be stopped
        except (FailedError, OSError) as error:
            text = f"cannot exchange files between {main} and its processes: {error}"
            if self._failures.get(main) != text:
                self._failures[main] = text
                self._context.core.events.add("volume.failed", text)
            return
        self._failures.pop(main, None)
        for replica in sorted(replicas, key=lambda each: each.plan.uses_main_volumes):
            await self._link_databases(replica, unlinked.get(replica.folder.run, ()))

    async def _exchange(self, main: str) -> dict[Path, list[str]]:
        attachments = self._context.attachments
        if not any(run.merged or run.files for run in attachments.runs.get(main, {}).values()):
            return {}
        async with attachments.locks[main]:
            began = trio.current_time()
            runs = [run for run, _ in await attachments.live(main) if run.role == "replica"]
            unlinked = await exchange.refresh(runs, attachments.folders(main)) if len(runs) > 1 else {}
            self._busy_s += trio.current_time() - began
        return unlinked

    async def _link_databases(self, replica: Replica, databases: Sequence[str]) -> None:
        """Restart a replica that has created SQLite databases, which makes them links that the others can share."""
        known = self._restarted_for.setdefault(replica.plan.replica_id, set())
        if not known.issuperset(databases) and len(known) < RESTARTS_MAX and not replica.commands.is_in_use:
            known.update(databases)
            await replica.restart_in_place()


async def ask_processes_to_follow(core: NodeCore, main: str) -> None:
    """Have the leader release the processes of an app that has got its first volume without a deploy."""
    state = core.ledger.state
    processes = [decode_manifest(current_release(state, app).manifest) for app in process_apps(state, main)]
    if all(each.volume_app for each in processes):
        return

    def unless_present(record: bytes | None) -> bytes | None:
        return b"{}" if record is None else None  # see `daemon.deploys.processes.unfinished`

    await change_secret(
        core.ledger, core.keys, UNFINISHED_PREFIX + main, unless_present, deadline=deadline_in(LEDGER_S)
    )


def _layout(plan: ReplicaPlan) -> set[tuple[str, str, str]]:
    """Return the name, the path and the kind of each volume. Other settings do not concern a run."""
    layout = {(each.name, each.path, each.kind) for each in plan.volumes}
    return layout | {(each.volume, each.path, "path") for each in plan.shared_mounts}
