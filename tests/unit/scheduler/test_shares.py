"""The rules for shared folders: what may be shared, which node an app gets, and how a folder is opened and guarded."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from daemon.local import share_edits
from daemon.local.share_edits import add_share, check_programs, new_share, take_from_root
from gossip.record import SharedFolder
from mesh.errors import DamagedError, FreecloudError, ManifestError, RefusedError, UnavailableError
from scheduler.containers.launcher_calls import LaunchError
from scheduler.manifest.access import access_of
from scheduler.manifest.folder_spec import HostFolder
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.runtimes import confine
from scheduler.shares import mounting, owners
from scheduler.shares.access import find_folders
from scheduler.shares.choice import node_for
from scheduler.shares.setuid_filter import CALLS, filter_steps
from scheduler.shares.table import Share, read_shares

APP = "name: web\ncommand: run\n"
BASE = 700_055_552


@pytest.fixture
def home(tmp_path: Path) -> Path:
    for name in ("user/state", "files/inner", "outside"):
        (tmp_path / name).mkdir(parents=True)
    return tmp_path / "user/state"


def test_a_folder_replaces_the_volume_at_its_path() -> None:
    manifest = parse(APP + "volumes: {a: files, b: state}\nfolders: {files: //srv/a/./b/, m: /run/media/x:ro}\n")
    assert manifest.folders == (HostFolder("files", "/srv/a/b"), HostFolder("m", "/run/media/x", read_only=True))
    assert [each.name for each in manifest.volumes] == ["b"]
    assert decode_manifest(encode_manifest(manifest)) == manifest


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ("folders: {a: /srv/../etc}", "without `..`"),
        ("folders: {a: srv}", "absolute path on the node"),
        ("folders: {a: /proc/1}", "system path"),
        ("folders: {../a: /srv}", "inside the app's folder"),
        ("folders: {a: /srv, a/b: /mnt}", "overlap"),
        ("folders: {a/b: /srv}\nvolumes: {v: a}", "overlap"),
        ("folders: {a: /srv}\nreplicas: 2", "more than one replica"),
        ("folders: {a: /srv:ro}\nuntrusted: true", "untrusted nodes"),
        ("folders: {a: /srv}\nvolumes: {v: {path: v, failover: 5m}}", "failover"),
    ],
)
def test_a_manifest_with_a_wrong_folder_is_refused(lines: str, error: str) -> None:
    with pytest.raises(ManifestError, match=error):
        parse(f"{APP}{lines}\n")


def test_another_path_another_node_and_writing_are_each_more_access() -> None:
    given = access_of(parse(APP + "node: n1\nfolders: {a: /srv/a:ro}"))
    assert access_of(parse(APP + "node: n1\nfolders: {moved: /srv/a:ro}")) == given
    for lines in ("n1\nfolders: {a: /srv:ro}", "n2\nfolders: {a: /srv/a:ro}", "n1\nfolders: {a: /srv/a}"):
        assert access_of(parse(f"{APP}node: {lines}")) - given


def test_an_app_gets_the_node_that_shares_its_folders_and_keeps_it() -> None:
    manifest, media = parse(APP + "folders: {a: /srv/media/films}"), (SharedFolder("/srv/media", True),)

    def node(shares: dict, before: str = "", volumes_node: str = "") -> str:
        earlier = replace(manifest, node=before) if before else None
        return node_for(manifest, earlier, shares, volumes_node=volumes_node, me="n1")

    assert node({"n1": (), "n2": media}) == "n2"
    assert node({"n1": media, "n2": media}) == "n1"
    assert node({"n1": media, "n2": media}, volumes_node="n2") == "n2"
    assert node({"n1": media, "n2": None}, before="n2") == "n2"
    for shares, options, error in (
        ({"n1": (SharedFolder("/srv/med", True),)}, {}, "no node shares /srv/media/films"),
        ({"n1": (), "n2": media, "n3": media}, {}, "n2 and n3 each share"),
        ({"n1": media, "n2": ()}, {"before": "n2"}, "n2 does not share"),
        ({"n1": media}, {"before": "n2"}, "no trusted node n2"),
        ({"n1": media, "n2": ()}, {"volumes_node": "n2"}, "its volumes are on n2"),
    ):
        with pytest.raises(RefusedError, match=error):
            node(shares, **options)


def test_the_state_directory_and_the_system_cannot_be_shared(home: Path, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(home.parent)
    os.mkfifo(tmp_path / "pipe")
    for path, error in (
        *((each, "the node's keys") for each in (home, home / "apps", home.parent, tmp_path / "link")),
        *((each, "belongs to the system") for each in ("/", "/etc", "/proc/1", "/run/user", "/etc/cron.d")),
        (Path(mounting.__file__).parent, "own program|belongs to the system"),
        (tmp_path / "pipe", "neither a folder"),
        (tmp_path / "absent", "No such file"),
        ("files", "absolute path"),
        ("/srv/a\0", "absolute path"),
    ):
        with pytest.raises(FreecloudError, match=error):
            new_share(home, str(path), writable=True)


def test_a_folder_with_a_setuid_program_cannot_be_shared_writable(
    home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if os.statvfs(tmp_path).f_flag & os.ST_NOSUID:
        pytest.skip("needs a temporary folder that honors the setuid bit")
    files, program = Share(str(tmp_path / "files"), writable=True), tmp_path / "files/inner/program"
    program.touch(0o755)
    program.parent.chmod(0o2775)
    assert check_programs(files) == []
    program.chmod(0o4755)
    for share in (files, Share(str(program), writable=True)):
        with pytest.raises(RefusedError, match="inner/program' runs with more rights"):
            check_programs(share)
    assert check_programs(replace(files, writable=False)) == []
    monkeypatch.setattr(share_edits, "SEARCH_S", 0)
    assert "too large to search" in check_programs(files)[0]


def test_a_map_is_cut_to_the_ids_of_a_machine_that_is_a_container() -> None:
    rows = [list(row) for row in owners.for_process((1000, 1000), 60_000)["uid"]]
    cut = mounting._within(rows, b"         0     100000      65536\n")
    assert cut == [(1000, 60_000, 1), (0, 0, 1000), (1001, 1001, 58_999), (60_001, 60_001, 5535)]


def test_a_read_only_share_cannot_lie_inside_a_writable_one(home: Path) -> None:
    add_share(home, Share("/srv/a", writable=False))
    add_share(home, Share("/srv/a/b", writable=True))
    for share in (Share("/srv", writable=True), Share("/srv/a/b/c", writable=False)):
        with pytest.raises(RefusedError, match="would be read-only"):
            add_share(home, share)
    assert [each.path for each in read_shares(home)] == ["/srv/a", "/srv/a/b"]
    (home / "shares.json").write_text('[{"path": 1}]')
    with pytest.raises(DamagedError):
        read_shares(home)


async def test_no_link_is_followed_and_nothing_is_created_without_the_disk(home: Path, tmp_path: Path) -> None:
    files = tmp_path / "files"
    add_share(home, Share(str(files), writable=True, disks=(f"{files}/inner",)))
    (files / "link").symlink_to(tmp_path / "outside")
    for source, error in (
        ("link", "symbolic link"),
        ("link/new", "symbolic link"),
        ("inner/new", "no disk is mounted"),
    ):
        with pytest.raises(UnavailableError, match=error):
            await find_folders(home, [HostFolder("data", f"{files}/{source}")])
    assert not [*(tmp_path / "outside").iterdir(), *(files / "inner").iterdir()]
    [found] = await find_folders(home, [HostFolder("data", f"{files}/a/b")])
    assert found.identity[1] == (files / "a/b").stat().st_ino


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="needs files of root's")
@pytest.mark.parametrize(
    ("writable", "mode", "source", "acts_as"),
    [
        (True, 0o755, "", 0),
        (True, 0o700, "/new", 0),
        (True, 0o755, "/inner", 0),
        (True, 0o755, "/closed", 0),
        (False, 0o755, "", 65533),
        (False, 0o755, "/closed", 65533),
        (False, 0o700, "", 0),
    ],
)
@pytest.mark.parametrize("read_only", [False, True])
async def test_an_app_owns_roots_files_only_in_a_writable_or_closed_share_and_no_owner_changes(
    home: Path, tmp_path: Path, writable: bool, mode: int, source: str, acts_as: int, read_only: bool
) -> None:
    files = tmp_path / "files"
    (files / "closed").mkdir(mode=0o700)
    (files / "inner").chmod(0o755)
    files.chmod(mode)
    add_share(home, Share(str(files), writable=writable))
    [found] = await find_folders(home, [HostFolder("data", f"{files}{source}", read_only=read_only)])
    assert found.owner == (acts_as, acts_as)
    assert {(path.stat().st_uid, path.stat().st_gid) for path in (files, *files.iterdir())} == {(0, 0)}


@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
async def test_only_a_new_and_empty_writable_share_is_taken_from_root(home: Path, tmp_path: Path) -> None:
    empty, earlier = tmp_path / "empty", tmp_path / "files"
    empty.mkdir()
    add_share(home, Share(str(earlier), writable=True))
    for path, writable, owner in ((earlier, True, 0), (empty, False, 0), (empty, True, 65533)):
        take_from_root(home, Share(str(path), writable=writable))
        assert path.stat().st_uid == owner
    add_share(home, Share(str(empty), writable=True))
    (empty / "roots").mkdir()
    [found] = await find_folders(home, [HostFolder("data", f"{empty}/roots")])
    assert found.owner == (65533, 65533)


@pytest.mark.parametrize("swapped", ["files", "files/inner"])
@pytest.mark.parametrize("by_link", [False, True])
async def test_a_folder_that_is_renamed_during_the_start_is_not_mounted(
    home: Path, tmp_path: Path, swapped: str, by_link: bool
) -> None:
    add_share(home, Share(str(tmp_path / "files"), writable=True))
    [found] = await find_folders(home, [HostFolder("data", str(tmp_path / "files/inner"))])
    (tmp_path / "outside/inner").mkdir()
    (tmp_path / swapped).rename(tmp_path / "away")
    if by_link:
        (tmp_path / swapped).symlink_to(tmp_path / "outside")
    else:
        (tmp_path / "outside").rename(tmp_path / swapped)
    with pytest.raises(LaunchError, match="symbolic links" if by_link else "replaced during the start"):
        mounting.detached_mount({"source": found.source, "identity": list(found.identity), "writable": True})


ATTEMPTS = """
import ctypes, json, os, sys
from scheduler.containers.launcher_calls import apply_guard
guard, numbers = json.loads(sys.argv[1])
os.chdir(sys.argv[2])
fd, libc, here = os.open("old", os.O_CREAT | os.O_RDWR), ctypes.CDLL(None, use_errno=True), -100
apply_guard(guard)
for mode in (0o4755, 0o2755):
    for name, *arguments in (
        ("chmod", b"old", mode), ("fchmod", fd, mode), ("fchmodat", here, b"old", mode),
        ("fchmodat2", here, b"old", mode, 0), ("creat", b"new", mode), ("mknod", b"new", 0o100000 | mode, 0),
        ("mknodat", here, b"new", 0o100000 | mode, 0), ("open", b"new", os.O_CREAT, mode),
        ("openat", here, b"new", os.O_CREAT, mode), ("openat", here, b".", os.O_TMPFILE | os.O_RDWR, mode),
    ):
        if numbers[name]:
            assert (libc.syscall(numbers[name], *arguments), ctypes.get_errno()) == (-1, 1), name
assert (libc.syscall(437, here, b"old", bytes(24), 24), ctypes.get_errno()) == (-1, 38)
assert libc.syscall(numbers["openat"], here, b"old", os.O_RDONLY, 0o7777) > 0
os.chmod("old", 0o1750)
"""


def test_every_call_that_could_make_a_setuid_file_is_refused(tmp_path: Path) -> None:
    machine = os.uname().machine
    architecture, numbers = confine.MACHINES[machine]
    steps = confine.pack_program(filter_steps(machine, architecture)).hex()
    guard = {"filter": steps, "call": numbers["seccomp"], "landlock": False, "brokered": False}
    calls = {name: row[2 if machine == "x86_64" else 3] for name, row in CALLS.items()}
    subprocess.run([sys.executable, "-c", ATTEMPTS, json.dumps([guard, calls]), tmp_path], check=True)
    assert [(path.name, path.stat().st_mode & 0o7777) for path in tmp_path.iterdir()] == [("old", 0o1750)]


@pytest.mark.parametrize(
    ("owner", "used", "writable", "on_disk"),
    [
        (1000, (), True, {0: 1000, 1000: BASE + 1000, 999: 999}),
        (1000, (1000,), True, {0: BASE, 1000: 1000, 999: 999}),
        (1000, (), False, {0: BASE, 1000: 1000}),
        (owners.ROOT_STAND_IN, range(65536), False, {0: BASE, 1000: 1000}),
        (0, (0,), True, {0: 0, 1000: 1000}),
        (1, (), True, {0: 1, 65535: 65535}),
        (65535, (), True, {0: 65535, 1: 1}),
        (200_000, (), True, {0: 200_000, 1000: 1000}),
    ],
)
def test_the_ids_of_a_containers_files(owner: int, used: tuple, writable: bool, on_disk: dict[int, int]) -> None:
    rows = owners.for_container((owner, owner), BASE, used, writable=writable)["uid"]
    others = [row for row in rows if not BASE <= row[1] < BASE + 65536]
    assert all(disk == here and not disk < BASE + 65536 <= disk + count - 1 for disk, here, count in others)
    for kept in (0, 100, 70_000):
        assert sum(disk <= kept < disk + count for disk, _, count in rows) == 1
    rows = [row for row in rows if row not in others]
    mapped = {host - BASE + step: disk + step for disk, host, count in rows for step in range(count)}
    assert sum(count for _, _, count in rows) == len(set(mapped.values())) == len(mapped) == 65536
    assert {inner: mapped[inner] for inner in on_disk} == on_disk
