"""Reads the checkpoints of all apps, and finds the sources, images and history that the mesh must keep for them."""

from __future__ import annotations

from collections.abc import Iterator

from daemon.apps.projects import CHECKPOINTS_PREFIX
from daemon.apps.projects.checkpoints import DAY_MS, WEEK_MS, Checkpoint, decode, without_draft
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.secrets.records import read_secret
from mesh.errors import DamagedError

PINNED_MS = WEEK_MS + DAY_MS


class Histories:
    """This node's copy of all checkpoints. A record is decrypted again only when it has changed."""

    def __init__(self, core: NodeCore) -> None:
        self._ledger = core.ledger
        self._keys = core.keys
        self._known: dict[str, tuple[bytes, list[Checkpoint]]] = {}  # with the mark of each record
        self.damaged: dict[str, DamagedError] = {}

    def all(self) -> dict[str, list[Checkpoint]]:
        """Return the checkpoints by group, oldest first. Raises MissingError while this node lacks the key."""
        known, damaged = {}, {}
        for name, record in self._ledger.state.secrets.items():
            if not name.startswith(CHECKPOINTS_PREFIX):
                continue
            group = name.removeprefix(CHECKPOINTS_PREFIX)
            if group in self._known and self._known[group][0] == record.mark:
                known[group] = self._known[group]
                continue
            try:
                known[group] = record.mark, without_draft(decode(read_secret(self._ledger, self._keys, name)))
            except DamagedError as error:
                damaged[group] = error
        self._known, self.damaged = known, damaged
        return {group: history for group, (_, history) in known.items()}

    def bundles(self) -> set[str]:
        return {app.bundle for each in self._pinned() for app in each.apps.values()}

    def images(self) -> set[str]:
        return {digest for each in self._pinned() for app in each.apps.values() for digest in app.images}

    def points(self) -> set[str]:
        """Return the points in the history of the built-in engine."""
        return {tables.point for each in self._pinned() for tables in each.tables.values()}

    def _pinned(self) -> Iterator[Checkpoint]:
        oldest_ms = wall_ms() - PINNED_MS
        for history in self.all().values():
            yield from (each for each in history if each.created_ms > oldest_ms or each.reason in ("removal", "daily"))
