"""The interface through which builds read and record the versions of their packages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from consensus.ledger.features.packages import DependencyLock
    from scheduler.manifest.manifest import Packages
    from scheduler.runtimes.messages import ReplicaPlan

REFRESHED = "refreshed-"
"""The start of a lock id that `--refresh-packages` has made."""


class LockSource(Protocol):
    """The mesh's dependency locks, as one node reaches them."""

    is_trusted: bool  # other nodes install what this one has chosen

    async def find(self, plan: ReplicaPlan, key: str, *, needs_build: bool) -> DependencyLock | None:
        """Return the recorded lock, if there is one.

        Args:
            needs_build: The build command installs these packages.
        """

    async def look_up(self, plan: ReplicaPlan, key: str) -> DependencyLock | None:
        """Return the recorded lock if it is at hand, without a quorum and without making a trusted node choose."""

    async def record(self, lock: DependencyLock) -> DependencyLock | None:
        """Propose a lock, and return the one that the mesh has for its key then; None if none can be recorded."""


def refresh_id(packages: Packages) -> str:
    """Return the id of a release's latest `--refresh-packages`, or "" if the app has had none.

    Other lock ids come and go with the app's conda-forge packages, which must not change the rest of its packages.
    """
    return packages.lock_id if packages.lock_id.startswith(REFRESHED) else ""
