"""Fixtures for the tests of holders."""

from __future__ import annotations

import random
from collections.abc import Sequence

import pytest

from mesh.errors import DiskError
from query.shards.holding import backend, draining, extra_copies, file_sql, instance_sql, transfer
from query.shards.holding.file import ShardFile
from query.shards.holding.instance import InstanceCopy
from query.shards.holding.state import CopyState


@pytest.fixture
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a few rows take several pages, transactions and rounds."""
    monkeypatch.setattr(draining, "BATCH_BYTES", 1000)
    monkeypatch.setattr(transfer, "SLICE_S", 0.0)
    for name, value in (("SLICE_S", 0.0), ("LISTED_ROWS", 25), ("FETCHED_ROWS", 15)):
        monkeypatch.setattr(extra_copies, name, value)
    for module in (backend, instance_sql):
        monkeypatch.setattr(module, "PAGE_BYTES", 200)
    for module in (draining, file_sql, instance_sql):
        monkeypatch.setattr(module, "PURGE_ROWS", 7)


@pytest.fixture
def failing_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail some of the holders' transactions, before or after their commit, as a crash would."""
    rng = random.Random(1)
    for kind in (ShardFile, InstanceCopy):

        def write(self: object, old: CopyState, new: CopyState, changes: Sequence[object], real=kind.write) -> int:
            chance = rng.random() if new.as_of else 1.0
            purged = real(self, old, new, changes) if chance > 0.04 else 0
            if chance < 0.08:
                raise DiskError("the test has failed this write")
            return purged

        monkeypatch.setattr(kind, "write", write)
