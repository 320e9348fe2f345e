from __future__ import annotations

import os

import pytest


@pytest.fixture
def no_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the waits for the disk, which only a power cut could show."""
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: None)
    for module in ("adoption", "copying", "data_files", "extraction", "importing"):
        monkeypatch.setattr(f"scheduler.volumes.store.{module}.sync_file_system", lambda folder: None)
