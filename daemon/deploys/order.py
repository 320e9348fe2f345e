"""Keeps a slow deploy from undoing a later deploy or a removal of its app, whichever nodes these use.

A deploy notes the Raft index at which it was accepted, and stores it in its release. It gives up if, since then, its
app has been removed or has got a release with a higher index. A release replaces its base by compare-and-set, so a
check of each draft leaves no gap.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from daemon.apps.projects.members import all_projects
from daemon.cluster.core import NodeCore
from mesh.errors import ConflictError, MissingError
from scheduler.manifest.manifest import decode_manifest

PAUSE_S = 0.25
"""The time between two looks at the releases, because a busy mesh signals a change with every Raft entry."""


class DeployOrder:
    """The position of one deploy among the changes of the cluster state. Create it after a read barrier.

    It observes all apps, because a repository's app is known only after the fetch.
    """

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self.index = core.ledger.state.applied
        self._releases = dict(core.ledger.state.releases)
        self._removed: dict[str, str] = {}  # by app, its project
        self._replaced: dict[str, int] = {}  # by app, the release of a later deploy

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Also notice an app that is both created and removed between two checks."""
        watcher = self._core.tasks.start("deploy order", self._watch)
        try:
            yield
        finally:
            watcher.cancel()

    def check(self, app: str) -> None:
        """Raise MissingError if the app has been removed, or ConflictError if a later deploy has replaced this one."""
        self._observe()
        if app in self._removed:
            raise MissingError(f"app {app} was removed during the deploy")
        self._check_not_replaced(app)

    def check_project(self, project: str) -> None:
        """Check a compose project likewise. Only its last app counts as removed, because a deploy may prune others."""
        self._observe()
        members = all_projects(self._core.ledger.state).get(project, {})
        if not members and project in self._removed.values():
            raise MissingError(f"project {project} was removed during the deploy")
        for app in members:
            self._check_not_replaced(app)

    def _check_not_replaced(self, app: str) -> None:
        if app in self._replaced:
            why = f"it was started later, and has created release {self._replaced[app]}"
            raise ConflictError(f"another deploy of {app} replaced this one", why=why)

    async def _watch(self) -> None:
        while True:
            seen = self._core.change_signal.count
            self._observe()
            await trio.sleep(PAUSE_S)
            await self._core.change_signal.wait_after(seen)

    def _observe(self) -> None:
        state = self._core.ledger.state
        for (app, _), release in self._releases.items():
            if app not in state.apps:
                self._removed[app] = decode_manifest(release.manifest).project
        for key, release in state.releases.items():
            if self._releases.get(key) != release and decode_manifest(release.manifest).origin.accepted_at > self.index:
                self._replaced[release.app] = release.number
        self._releases = dict(state.releases)
