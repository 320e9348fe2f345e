"""Knows which apps have the store of their replicated volumes mounted on this node."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from consensus.ledger.features.volume_records import AppVolumes
from scheduler.runtimes import procfs
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.volumes.calls import NotMountedError
from scheduler.volumes.folders import AppFolders, MountedStore, Place


class Mounts:
    """The mounts of this node's primaries. A run with a replicated volume waits while its app has none."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._mounts: dict[str, PrivateMount] = {}
        self._has_owners: dict[str, bool] = {}

    def set(self, app: str, pid: int, *, has_owners: bool) -> None:
        """Note that the primary with this pid has mounted. The caller then checks that it has not ended."""
        point = AppFolders(self._root, app).mount_point
        self._mounts[app] = PrivateMount(pid, procfs.start_time_of(pid), str(point))
        self._has_owners[app] = has_owners

    def clear(self, app: str) -> None:
        """Let nothing more start with an app's mount. What runs already keeps it."""
        self._mounts.pop(app, None)
        self._has_owners.pop(app, None)

    def get(self, app: str) -> PrivateMount | None:
        mount = self._mounts.get(app)
        return mount if mount is not None and mount.is_alive() else None

    def folders(self, app: str, record: AppVolumes | None) -> AppFolders:
        """Return the folders in an app's store.

        Raises:
            NotMountedError: This node has no primary for it.
        """
        if (store := self.store(app, record)) is None:
            raise NotMountedError(app)
        return AppFolders(self._root, app, store)

    def store(self, app: str, record: AppVolumes | None) -> MountedStore | None:
        """Return an app's store, if it is mounted with the owners that the cluster state asks for."""
        mount, group = self.get(app), None if record is None else record.replication
        if mount is None or group is None or group.has_owners != self._has_owners[app]:
            return None
        return MountedStore(mount, group.id, group.has_owners)


def mount_of(places: Iterable[Place]) -> PrivateMount | None:
    """Return the mount that a process needs to see all of these folders of one app."""
    return next((place.mount for place in places if place.mount is not None), None)
