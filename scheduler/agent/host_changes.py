"""The state of the machine that a replica waits for, and the changes of it that a running one cannot follow."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

from mesh.loop.sleep import sleep_on_grid
from scheduler.agent.context import ReplicaContext
from scheduler.runtimes.etc_files import resolver_identity
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import RENEW_EVERY_S, RunFacts


async def wait_for_folders(plan: ReplicaPlan, around: ReplicaContext, report: Callable[[str], None]) -> None:
    """Wait until the replica's folders are shared, and their disks are mounted."""
    if plan.folders:
        from scheduler.shares import access

        await access.wait_for_folders(around.folders.apps.parent, plan.folders, report)


def watches(
    plan: ReplicaPlan, around: ReplicaContext, run_folder: Path, facts: RunFacts
) -> Iterator[Callable[[], Awaitable[str]]]:
    """Yield functions that return, with the reason, when a run must be restarted."""
    sandbox = around.sandbox
    if plan.container is None and sandbox.hides_files:
        if not facts.hides_files:
            yield _weaker_sandbox
        if not sandbox.has_own_hosts:
            yield _replaced_resolver
    if plan.folders:
        from scheduler.shares import access

        yield partial(access.wait_for_change, around.folders.apps.parent, plan.folders, run_folder)


async def _weaker_sandbox() -> str:
    return "an earlier daemon started it in a sandbox that does not hide the machine's files"


async def _replaced_resolver() -> str:
    """Wait until resolv.conf is another file. Landlock ties its rules to files, so a running app cannot read that."""
    known = resolver_identity()
    while resolver_identity() in (known, (0, 0)):
        await sleep_on_grid(RENEW_EVERY_S)
    return "the machine's resolv.conf was replaced"
