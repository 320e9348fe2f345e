"""The copy of a node's data folders, and its check."""

import mmap
import os
import random
import shutil

import pytest

from daemon.config.home import DATA_FOLDERS
from daemon.disk import tree_copy
from daemon.disk.tree_copy import WORK, Check, Copy
from mesh.errors import DiskError
from scheduler.agent.closed_folders import remove_tree
from tests.tools.odd_trees import describe, make_odd_tree

pytestmark = pytest.mark.integration


class Trees:
    def __init__(self, folder):
        self.source, self.target = folder / "source", folder / "target"
        self.target.mkdir()
        for name in DATA_FOLDERS:
            (self.source / name).mkdir(parents=True)
        self.volume = self.source / "volumes"

    def run(self, *kinds, is_live=False, advance=lambda size_bytes: None):
        for kind in kinds:
            kind(self.source, self.target, is_live=is_live, advance=advance).run(DATA_FOLDERS)

    def finish(self):
        self.run(Copy, Check)
        shutil.rmtree(self.target / WORK)
        assert describe(self.target) == describe(self.source)


@pytest.fixture
def trees(tmp_path, monkeypatch):
    monkeypatch.setattr(tree_copy, "sync_file_system", lambda folder: None)  # it would wait for other tests' writes
    yield Trees(tmp_path)
    remove_tree(tmp_path)


def test_every_kind_of_file_is_kept_with_hard_links_between_folders(trees):
    make_odd_tree(trees.volume)
    (trees.source / "apps/twin").hardlink_to(trees.volume / "twin")
    trees.run(Copy, Check, is_live=True)
    trees.finish()


@pytest.mark.parametrize("seed", range(20))
def test_the_last_pass_finds_every_change_since_the_live_ones(trees, seed):
    rng, paths = random.Random(seed), [trees.volume / name for name in "abcdef"]
    for _ in range(6):
        for _ in range(5):
            path, other = rng.sample(paths, 2)
            kind = rng.choice(("file", "link", "hard link", "folder", "gone", "overwrite", "rename"))
            if kind == "overwrite":
                if path.is_file() and not path.is_symlink():
                    path.write_bytes(rng.randbytes(8))
                    os.utime(path, ns=(0, 0))
                continue
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink(missing_ok=True)
            if kind == "file":
                path.write_bytes(rng.randbytes(8))
                os.utime(path, ns=(0, 0))
            elif kind == "link":
                path.symlink_to(rng.choice("xyz"))
            elif kind == "folder":
                (path / rng.choice("xyz")).mkdir(parents=True)
            elif kind == "hard link" and os.path.lexists(other) and not other.is_dir():
                os.link(other, path, follow_symlinks=False)
            elif kind == "rename" and os.path.lexists(other):
                other.rename(path)
        trees.run(Copy, Check, is_live=True)
    trees.finish()


def test_a_checked_file_is_read_again_only_after_a_change(trees, monkeypatch):
    monkeypatch.undo()
    if not tree_copy.tracks_mmap(str(trees.source)):
        pytest.skip("this file system does not record writes through mmap")
    monkeypatch.setattr(tree_copy, "RECENT_NS", -(10**9))
    for name in ("still", "mapped"):
        (trees.volume / name).write_bytes(name.encode() * 4096)
    with (trees.volume / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:3] = b"one"
        trees.run(Copy, Check, is_live=True)
        mapped[:3] = b"two"
    read, pread = set(), os.pread
    monkeypatch.setattr(os, "pread", lambda *words: read.add((block := pread(*words))[:5]) or block)
    trees.finish()
    assert read == {b"twope"}


def flip(path):
    status = path.stat()
    with path.open("r+b") as file:
        file.seek(1000)
        file.write(b"flipped")
    path.chmod(status.st_mode)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def split(path):
    shutil.copy2(path, path.with_name("new")).rename(path)


@pytest.mark.parametrize(
    ("name", "damage", "why"),
    [
        ("large", flip, "content differs"),
        ("sparse", flip, "content differs"),
        ("large", lambda path: path.chmod(0o600), "mode"),
        ("large", lambda path: os.removexattr(path, "user.colour"), "attributes differ"),
        ("queue", lambda path: path.unlink(), "missing"),
        ("extra", lambda path: path.touch(), "other entries"),
        ("twin", split, "not a hard link"),
    ],
)
def test_the_check_finds_a_wrong_copy_and_the_next_pass_repairs_it(trees, name, damage, why):
    make_odd_tree(trees.volume)
    trees.run(Copy)
    damage(trees.target / "volumes" / name)
    with pytest.raises(DiskError, match=why):
        trees.run(Check)
    trees.finish()


def test_a_folder_that_becomes_a_link_during_a_pass_is_not_followed(trees, tmp_path, monkeypatch):
    (private := tmp_path / "private").mkdir()
    (private / "key").write_text("key")
    (folder := trees.volume / "folder").mkdir()
    real_open = os.open

    def open_after_swap(name, *words, **options):
        if name == "folder" and not folder.is_symlink():
            folder.rmdir()
            folder.symlink_to(private)
        return real_open(name, *words, **options)

    monkeypatch.setattr(os, "open", open_after_swap)
    trees.run(Copy, is_live=True)
    assert folder.is_symlink()
    assert not list((trees.target / "volumes/folder").iterdir())
    trees.finish()
