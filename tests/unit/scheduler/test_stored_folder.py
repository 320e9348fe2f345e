"""The copy of a run's folder in a store. A plain directory stands in for the mount."""

import os
import shutil
from dataclasses import replace

import pytest

from scheduler.runtimes.private_mount import PrivateMount, note_mount
from scheduler.volumes import merged, run_files, stored_folder
from scheduler.volumes.folders import spent_name
from scheduler.volumes.place_checks import delete_spent, holds_sqlite, stored_folders
from scheduler.volumes.run_files import VolumeRun
from tests.unit.scheduler.test_volume_files import RELEASE, crashed_database, replica, rows, texts, write

FOLDER = "files." + "a" * 16


class Node:
    """A node's folder for one app's volumes, and one run of the app."""

    def __init__(self, home, top=".", release=RELEASE, *, is_file=False):
        self.volumes, self.work = home / "volumes", replica(home, "app-1", release)
        self.store = self.volumes / "replicated"
        self.content = self.store / FOLDER
        kind = {"files": [top], "merged": []} if is_file else {"files": [], "merged": [top]}
        self.run = VolumeRun("", "", "replica", 1, [FOLDER], str(self.work), [top], **kind)
        self.run = replace(self.run, excluded=[top], replicated=[FOLDER])

    def start(self, spare=""):
        self.content.mkdir(parents=True, exist_ok=True)
        name = f".work.{os.urandom(8).hex()}"
        self.run = stored_folder.enter(replace(self.run, in_store=name), self.volumes, spare)
        note_mount(self.work, PrivateMount(1, 1, "", (str(copy := self.store / name / "work"), str(self.work))))
        return copy

    def end(self):
        unkept = stored_folder.leave(self.volumes, stored_folders(self.store))
        delete_spent(self.store, stored_folders(self.store))
        return unkept

    def fail_over(self, other):
        other.volumes.mkdir()
        self.store.rename(other.store)
        shutil.rmtree(self.work.parent)
        return other.end()


@pytest.fixture(autouse=True)
def no_syncs(monkeypatch):
    for module in (merged, stored_folder, run_files.links):
        monkeypatch.setattr(module, "sync_file_system", lambda folder: None)


def test_the_next_primary_collects_what_a_run_has_created_replaced_and_deleted(tmp_path):
    old, new = Node(tmp_path / "old"), Node(tmp_path / "new")
    write(old.work, {"found.txt": "before the volume", "gone.txt": "x"})
    crashed_database(old.work / "app.db")
    copy = old.start()
    assert texts(old.work) == RELEASE and (copy / "app.db").is_symlink()
    write(copy, {"posts.json": "[1]", "uploads/a": "a", "app.log": "scratch"})
    (copy / "gone.txt").unlink()
    (copy / "app.db").rename(copy / "moved.db")
    assert old.fail_over(new) == []
    assert not stored_folders(new.store)
    copy = new.start()
    assert rows(copy / "moved.db") == [(1,)]
    names = {path.name for path in copy.iterdir()} - {".cache", ".npm"}
    assert names == {"app.py", "static", "posts.json", "found.txt", "uploads", "moved.db"}
    assert (copy / "posts.json").read_text() == "[1]"


def test_files_outside_the_volumes_return_to_the_runs_folder_or_are_set_aside(tmp_path):
    old, new = Node(tmp_path / "old", "uploads"), Node(tmp_path / "new", "uploads")
    write(old.work, {"stale.txt": "x", "notes": "a file"})
    copy = old.start()
    for name in ("stale.txt", "notes"):
        (copy / name).unlink()
    write(copy, {"uploads/a": "a", "notes/one.txt": "1", "app.log": "scratch"})
    assert old.end() == []
    assert texts(old.work) == RELEASE | {"notes/one.txt": "1", "app.log": "scratch"}
    assert texts(old.content) == {"a": "a"}
    assert texts(old.start()) == texts(old.work) | {"uploads/a": "a"}
    (id_,) = old.fail_over(new)
    assert texts(new.store / f"unkept.{id_}") == {"notes/one.txt": "1"}


def test_a_collection_that_was_cut_short_deletes_nothing(tmp_path, monkeypatch):
    node = Node(tmp_path)
    write(node.start(), {"a.txt": "a", "b.txt": "b"})
    with monkeypatch.context() as patched:
        patched.setattr(merged.MergedVolume, "_write_record", lambda volume: os.close(-1))
        with pytest.raises(OSError, match="Bad file"):
            node.end()
    node.end()
    assert texts(node.content) == {"a.txt": "a", "b.txt": "b"} and not stored_folders(node.store)


def test_a_file_that_was_renamed_over_its_link_reaches_the_volume(tmp_path):
    old, new = (Node(tmp_path / name, "posts.json", is_file=True) for name in ("old", "new"))
    write(old.start(), {"posts.json": "[1]"})
    assert old.fail_over(new) == [] and texts(new.content) == {"posts.json": "[1]"}
    assert not holds_sqlite("posts.json", new.content) and holds_sqlite("new.db", new.content)
    write(new.content, {"new.db": "lines of JSON"})
    assert not holds_sqlite("new.db", new.content)


def test_a_large_part_of_the_release_stays_outside_until_the_app_has_written_in_it(tmp_path, monkeypatch):
    monkeypatch.setattr(stored_folder, "LARGE_BYTES", 3 * stored_folder.FILE_BYTES)
    release = {f"{folder}/{number}": "x" for folder in ("vendor", "uploads", "node_modules") for number in range(3)}
    node = Node(tmp_path, release=release)
    assert set(texts(node.start())) == {"uploads/0", "uploads/1", "uploads/2"}
    assert (set(node.run.outside), node.run.uncovered) == ({"vendor", "node_modules", ".cache", ".npm"}, ["vendor"])
    assert run_files.uncollected(node.run) == []
    write(node.work, {"vendor/data.txt": "data"})
    assert run_files.uncollected(node.run) == ["."]
    run_files.collect(node.run, node.volumes, ".", has_ended=False)
    assert texts(node.content) == {"vendor/data.txt": "data"}
    node.end()
    assert run_files.uncollected(node.run) == []
    assert texts(node.start())["vendor/data.txt"] == "data" and not node.run.uncovered


@pytest.mark.parametrize("top", [".", "static"])
def test_the_next_run_reuses_only_the_links_that_are_current(tmp_path, top):
    node, names = Node(tmp_path, top), ("same", "replaced", "gone/file", "shipped-later")
    write(copy := node.start(), {f"static/{name}": "old" for name in names})
    crashed_database(copy / "static/app.db")
    stored_folder.leave(node.volumes, [node.run.in_store])
    stored = node.content / "static" if top == "." else node.content
    write(stored, {"replaced": "new"})
    shutil.rmtree(stored / "gone")
    node.work = replica(tmp_path, "app-2", {"static/site.css": "new style", "static/shipped-later": "shipped"})
    node.run = replace(node.run, work=str(node.work))
    copy = node.start(spent_name(node.run.in_store))
    assert (stored / "same").stat().st_nlink == 2 and rows(copy / "static/app.db") == [(1,)]
    expected = {"same": "old", "replaced": "new", "shipped-later": "old", "site.css": "new style"}
    found = {path.name: path.is_symlink() or path.read_text() for path in (copy / "static").iterdir()}
    assert found == expected | {"app.db": True}
    node.end()
    assert {path.name for path in stored.iterdir()} == {"same", "replaced", "shipped-later", "app.db"}
