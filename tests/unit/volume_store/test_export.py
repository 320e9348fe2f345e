"""A store can be inspected beside its member, and its export succeeds only if it has all of the volume."""

import io
import stat
import subprocess
import sys
import tarfile

import pytest

from daemon.apps.volumes.stores import child
from mesh.errors import ConflictError, DamagedError
from scheduler.volumes.store.changes import ROOT, Inode, SetName
from scheduler.volumes.store.data_files import path_of
from tests.unit.volume_store.model import commit, new_file, new_store


def export(monkeypatch, folder, *other_folders, is_damaged=False):
    changes = []
    for number, name in enumerate((b"data." + b"a" * 16, *other_folders), 10):
        changes += [SetName(ROOT, name, number), Inode(number, stat.S_IFDIR | 0o700, 0, 0, 2, 4096, 0, 0, 0, 0, ROOT)]
    store = new_store(folder)
    commit(store, [*changes, *new_file(3, b"notes", b"content", 10)])
    store.checkpoint()
    store.close()
    if is_damaged:
        (folder / path_of(folder / "data", 3)).unlink()
    monkeypatch.setattr(child, "send_bytes", (archive := io.BytesIO()).write)
    child.export(folder, child.choose_folder(folder, "data", ""))
    archive.seek(0)
    return archive


def test_a_whole_store_is_exported(monkeypatch, tmp_path):
    with tarfile.open(fileobj=export(monkeypatch, tmp_path / "store")) as archive:
        assert archive.extractfile("notes").read() == b"content"


def test_the_export_of_a_damaged_store_fails(monkeypatch, tmp_path):
    with pytest.raises(DamagedError, match="notes"):
        export(monkeypatch, tmp_path / "store", is_damaged=True)


def test_a_store_with_the_folder_of_a_run_must_be_extracted(monkeypatch, tmp_path):
    with pytest.raises(ConflictError, match="volumes extract"):
        export(monkeypatch, tmp_path / "store", b".work.1")


def test_another_process_lists_the_folders_of_an_open_store_and_changes_nothing(tmp_path):
    store, name = new_store(folder := tmp_path / "store"), b"data." + b"a" * 16
    commit(store, [SetName(ROOT, name, 2), Inode(2, stat.S_IFDIR | 0o700, 0, 0, 2, 4096, 0, 0, 0, 0, ROOT)])
    store.checkpoint()
    before = {each: (each.stat().st_size, each.stat().st_mtime_ns) for each in folder.iterdir()}
    script = f"from {child.__name__} import *; print(*read_contents(Path({str(folder)!r})).folders)"
    assert subprocess.check_output([sys.executable, "-c", script], timeout=60).strip() == name
    assert {each: (each.stat().st_size, each.stat().st_mtime_ns) for each in folder.iterdir()} == before
    store.close()
