"""A node records the files of an ended replica as a leftover, and discards them when their time is over."""

from __future__ import annotations

import errno
from collections import defaultdict
from math import inf
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.ledger.features.volume_records import Leftover, Tidied
from daemon.apps.volumes import replica_files
from daemon.base.clock import wall_ms
from scheduler.agent.kept.model import KEEP_S, KeptFolder
from scheduler.volumes.folders import AppFolders
from tests.unit.consensus.test_ledger_volumes import SECOND, Mesh


@pytest.fixture
def mesh():
    return Mesh()


@pytest.fixture
def context(mesh, tmp_path):
    async def propose(change):
        assert mesh.say(change) == "done"

    root = tmp_path / "volumes"
    core = Mock(ledger=SimpleNamespace(state=mesh.world.state), home=SimpleNamespace(volumes=root))
    attachments = SimpleNamespace(folders=lambda app: AppFolders(root, app), locks=defaultdict(trio.Lock))
    contents = SimpleNamespace(job=AsyncMock(return_value=SimpleNamespace(host=None)))
    return SimpleNamespace(me=mesh.home, core=core, attachments=attachments, contents=contents, propose=propose)


@pytest.fixture
def kept(tmp_path):
    folder = KeptFolder(tmp_path, "web-3", "3" * 16, 0, True, None)
    folder.folder.changes.mkdir(parents=True)
    (folder.folder.changes / "note").write_text("a note")
    return folder


async def test_files_are_discarded_after_a_week_and_a_volumes_former_folder_is_not(mesh, context, kept, monkeypatch):
    mesh.say(Tidied(found=(Leftover("web", mesh.home, "data", SECOND, True),)))
    await replica_files.set_aside(context, kept)
    assert await replica_files.discard_expired(context) < inf
    assert [(each.is_kept, each.awaits_user) for each in mesh.state.leftovers] == [(True, True), (True, False)]
    monkeypatch.setattr(replica_files, "wall_ms", lambda: wall_ms() + 1000 * KEEP_S)
    await replica_files.discard_expired(context)
    assert [each.is_kept for each in mesh.state.leftovers] == [True, False]
    assert context.core.events.add.call_args.args[0] == "volume.expired"
    assert await replica_files.discard_expired(context) == inf


async def test_files_reach_volumes_on_another_disk_and_a_repeat_changes_nothing(
    mesh, context, kept, tmp_path, monkeypatch
):
    rename = Path.rename

    def rename_within_disk(source, target):
        if source == kept.folder.changes:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", rename_within_disk)
    for _ in range(2):
        await replica_files.set_aside(context, kept)
    assert [each.name for each in mesh.state.leftovers] == ["replica-3"]
    assert (tmp_path / f"volumes/web/replica-3.{kept.id}/note").read_text() == "a note"
