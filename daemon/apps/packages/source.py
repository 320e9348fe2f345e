"""Connects a node's runner to its conda-forge environments, and loads their code when an app first needs it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import TYPE_CHECKING

from scheduler.builds.toolchain import PackageSource, Restore
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from daemon.apps.packages.channel import Channel
    from daemon.apps.packages.environments import Environments, FindLock
    from scheduler.builds.output import BuildLog


def package_source(parts: Callable[[], tuple[Channel, FindLock]]) -> PackageSource:
    """Return the runner's source of packages. `parts` returns the arguments of `Environments`."""

    @cache
    def environments() -> Environments:
        from daemon.apps.packages.environments import Environments

        return Environments(*parts())

    async def provide(plan: ReplicaPlan, own: Mapping[str, str], log: BuildLog, restore: Restore | None) -> str:
        return await environments().provide(plan, own, log, restore)

    return provide
