"""The owners in a container's volume: seeding, imports and archives, on real files without a namespace."""

from __future__ import annotations

import io
import os
import tarfile

import pytest

from cli.volumes import packing
from scheduler.volumes.tools.worker import archives, marks, owners, tree
from scheduler.volumes.tools.worker.mirror import Mirror
from scheduler.volumes.tools.worker.protocol import WorkerError

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(os.geteuid() != 0, reason="changing a file's owner needs root"),
]


def make(path, owner=0, mode=0o644, *, folder=False):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.mkdir(exist_ok=True) if folder else path.write_text(path.name)
    tree.set_ownership(str(path), (owner, owner, mode))


def described(folder):
    return {path: tree.ownership_of(f"{folder}/{path}") for path in (".", *tree.scan(str(folder)))}


class Volume:
    def __init__(self, home):
        self.image, self.folder, self.staging = home / "image", home / "data", home / ".data"
        make(self.folder, 0, 0o755, folder=True)
        make(self.image / "db", 999, 0o2750, folder=True)
        make(self.image / "db/tool", 33, 0o4755)
        make(self.image / "db/spool", 999, 0o1733, folder=True)
        make(self.image / "empty", 0, 0o755, folder=True)
        make(self.image / "etc/passwd")
        (self.image / "etc/passwd").write_text("root:x:0:0::/:\napp:x:1000:1001::/:\n")

    def prepare(self, path, user="", **flags):
        paths = {"folder": str(self.folder), "staging": str(self.staging), "image": str(self.image), "path": path}
        flags = {"is_writable": True, "is_foreign": False, "is_mounted": False} | flags
        return owners.prepare({**paths, "user": user, **flags})


@pytest.fixture
def volume(tmp_path):
    return Volume(tmp_path)


@pytest.mark.parametrize("is_mounted", [False, True])
def test_an_empty_volume_gets_the_images_files_owners_and_modes(volume, is_mounted):
    inode = volume.folder.stat().st_ino
    assert volume.prepare("/db", is_mounted=is_mounted)
    assert described(volume.folder) == described(volume.image / "db")
    assert (volume.folder.stat().st_ino == inode, volume.staging.exists()) == (is_mounted, False)


@pytest.mark.parametrize("is_mounted", [False, True])
@pytest.mark.parametrize("step", [0, 1, 2])
def test_an_interrupted_copy_is_completed(volume, monkeypatch, is_mounted, step):
    rename, calls = os.rename, iter(range(100))

    def interrupted(*paths):
        if next(calls) == step:
            raise InterruptedError
        rename(*paths)

    with monkeypatch.context() as patch:
        patch.setattr(os, "rename", interrupted)
        try:
            volume.prepare("/db", is_mounted=is_mounted)
        except InterruptedError:
            assert is_mounted or not list(volume.folder.iterdir())
    assert volume.prepare("/db")
    assert described(volume.folder) == described(volume.image / "db")


def test_links_in_an_image_are_resolved_inside_it(volume, tmp_path):
    make(tmp_path / "outside/secret")
    for name, target in {"absolute": "/db", "up": "../../db", "out": str(tmp_path / "outside"), "loop": "loop"}.items():
        (volume.image / name).symlink_to(target)
    assert {owners.resolve(str(volume.image), path) for path in ("/absolute", "/up/")} == {f"{volume.image}/db"}
    assert not volume.prepare("/out")
    with pytest.raises(OSError, match="Too many levels"):
        volume.prepare("/loop")
    with pytest.raises(WorkerError, match="'/db/tool' is not a folder in the image"):
        volume.prepare("/db/tool")


def test_a_path_that_the_image_lacks_goes_to_the_first_writer(volume):
    assert not volume.prepare("/new", "33", is_writable=False)
    assert not volume.prepare("/new", "app")
    assert not volume.prepare("/new", "33:33")
    assert not volume.prepare("/empty")
    assert described(volume.folder) == {".": (1000, 1001, 0o755)}


@pytest.mark.parametrize(
    ("path", "user", "before", "after"),
    [
        ("/db", "", (501, 0), (999, 999)),
        ("/db", "app", (501, 999), (1000, 1000)),
        ("/db", "", (999, 33), (999, 33)),
        ("/empty", "", (501, 0), (501, 0)),
    ],
)
def test_foreign_files_go_to_the_apps_user_unless_that_has_some(volume, path, user, before, after):
    for name, owner in zip("ab", before, strict=True):
        make(volume.folder / name, owner)
    assert volume.prepare(path, user, is_foreign=True)
    found = described(volume.folder)
    assert (found["a"][0], found["b"][0]) == after
    assert found["."][0] == (0 if path == "/empty" else after[0])


@pytest.mark.parametrize("has_files", [False, True])
@pytest.mark.parametrize(
    ("path", "user", "after"),
    [("/new", "", (0, 0, 0o755)), ("/new", "app", (1000, 1001, 0o755)), ("/shared", "", (0, 33, 0o1770))],
)
def test_a_process_apps_folder_is_opened_to_a_containers_users(volume, has_files, path, user, after):
    (volume.image / "shared").mkdir()
    tree.set_ownership(str(volume.image / "shared"), (0, 33, 0o1770))
    volume.folder.chmod(0o700)
    if has_files:
        make(volume.folder / "index.html")
    assert volume.prepare(path, user, is_foreign=True) == has_files
    assert described(volume.folder)["."] == after


def local_archive(tmp_path, owner, mode):
    """Pack a folder with several owners as the command does, through a link to it."""
    make(folder := tmp_path / "local", owner, mode, folder=True)
    make(folder / "git", 1000, 0o700, folder=True)
    make(folder / "git/config", 1000, 0o600)
    make(folder / "key", 472, 0o640)
    (tmp_path / "link").symlink_to(folder)
    return io.BytesIO(b"".join(packing.packed(packing.folder_entries(tmp_path / "link"))))


@pytest.mark.parametrize(
    ("owner", "mode", "replaced", "after"),
    [
        (1000, 0o750, 0, (1000, 1000, 0o750)),
        (501, 0o777, 0, (0, 501, 0o777)),  # the folder's owner has no files
        (0, 0o700, 0, (0, 0, 0o755)),
        (1000, 0o750, 472, (472, 472, 0o755)),
    ],
)
def test_an_imported_folder_keeps_its_owners_in_an_image_of_root(volume, tmp_path, owner, mode, replaced, after):
    archive = local_archive(tmp_path, owner, mode)
    assert archives.unpack(archive, str(volume.folder), 1 << 20, (replaced, replaced, 0o755)) == (True, False)
    assert volume.prepare("/empty", is_foreign=True)
    assert described(volume.folder) == described(tmp_path / "local") | {".": after}


def test_a_process_volume_ignores_the_owners_of_an_imported_folder(volume, tmp_path):
    archive = local_archive(tmp_path, 1000, 0o777)
    assert not marks.is_marked(archive.getvalue())
    volume.folder.chmod(0o700)
    archives.unpack(archive, str(volume.folder), 1 << 20)
    modes = {".": 0o700, "git": 0o700, "git/config": 0o600, "key": 0o640}
    assert described(volume.folder) == {name: (0, 0, mode) for name, mode in modes.items()}


def test_the_mirror_follows_a_change_of_owner(volume, tmp_path):
    source = volume.image / "db"
    mirror = Mirror(str(source), str(tmp_path), "boot", keeps_owners=True)
    mirror.update(is_paused=False)
    make(source / "tool", 34, 0o6755)
    os.chown(source / "spool", 5, 6)
    mirror.is_modified = False
    mirror.update(is_paused=True)
    assert mirror.is_modified
    assert described(mirror.path) | {".": None} == described(source) | {".": None}


@pytest.mark.parametrize("is_foreign", [False, True])
def test_an_export_is_marked_and_imports_with_the_same_owners(volume, is_foreign):
    archives.pack(str(volume.image / "db"), packed := io.BytesIO(), keeps_owners=True, is_foreign=is_foreign)
    assert marks.is_marked(packed.getvalue()[: marks.HEAD_BYTES])
    packed.seek(0)
    assert archives.unpack(packed, str(volume.folder), 1 << 20, (0, 0, 0o755)) == (True, not is_foreign)
    assert described(volume.folder) == described(volume.image / "db")


def test_an_id_that_no_container_has_becomes_roots_without_the_set_id_bits(volume):
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as archive:
        member = tarfile.TarInfo("tool")
        member.uid, member.gid, member.mode = 1_500_000_000, 20, 0o4755
        archive.addfile(member)
    assert not marks.is_marked(packed.getvalue())
    packed.seek(0)
    assert archives.unpack(packed, str(volume.folder), 1 << 20, (7, 7, 0o700)) == (True, False)
    assert described(volume.folder) == {".": (7, 7, 0o700), "tool": (0, 20, 0o755)}


def test_a_process_app_gets_files_that_one_user_can_open(volume):
    make(volume.image / "db/spool/closed", 5, 0)
    owners.flatten(str(folder := volume.image / "db"))
    assert described(folder) == {
        ".": (0, 0, 0o700),
        "tool": (0, 0, 0o755),
        "spool": (0, 0, 0o1733),
        "spool/closed": (0, 0, 0o400),
    }


@pytest.mark.parametrize(
    "damage",
    [
        lambda tool: tool.write_text("TOOL") and tool.chmod(0o4755),
        lambda tool: tool.chmod(0o755),
        lambda tool: tree.set_ownership(str(tool), (34, 33, 0o4755)),
        lambda tool: tool.unlink(),
    ],
)
def test_carried_files_are_compared_with_their_originals(volume, damage):
    folders = {"folder": str(volume.folder), "staging": str(volume.staging), "root": str(volume.image)}
    owners.carry({**folders, "path": "/db"})
    assert described(volume.folder) == described(volume.image / "db")
    damage(volume.folder / "tool")
    with pytest.raises(WorkerError, match=r"tool.* differs from the original"):
        owners.check_copy(str(volume.image / "db"), str(volume.folder))
