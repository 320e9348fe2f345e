"""The mounts and links that put volumes into a replica's folder."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from mesh.errors import FailedError, UnavailableError
from scheduler.agent.replica_files import read_mounts
from scheduler.manifest.manifest import VolumeSpec
from scheduler.runtimes.fixed_paths import SPARE, USUAL, choose_paths
from scheduler.runtimes.logs import read_tail
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.runtime import Bind
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.volumes.links import collect
from scheduler.volumes.mount_points import place_volumes, with_folders, with_served_folders
from tests.unit.scheduler.test_diagnosis import PLAN as BARE_PLAN
from tests.unit.scheduler_runtime.launching import bare_sandbox, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS
from tests.unit.scheduler_runtime.test_ordinary_programs import app, result_of, with_mounts

DATA, DB = VolumeSpec("data", "var/data"), VolumeSpec("db", "a.db", is_file=True)
PLAN = replace(BARE_PLAN, volumes=(DATA, DB))
MOUNTING = replace(bare_sandbox(), own_mounts=True)


@pytest.fixture
def launch(tmp_path):
    return launch_python(tmp_path / "web-1", "", work_at=USUAL)


@pytest.fixture
def contents(tmp_path):
    return {name: tmp_path / "volumes" / f"{name}.1" for name in ("data", "db")}


def test_links_become_mounts_only_when_nothing_in_the_folder_uses_them(launch, contents, tmp_path):
    work = launch.work
    place_volumes(work, PLAN, contents, bare_sandbox(), [])
    place_volumes(work, PLAN, contents, MOUNTING, [work.with_name("exec-1")])
    beside = with_folders(launch, PLAN, contents)
    assert ((work / "var/data").readlink(), beside.binds) == (contents["data"], ())
    assert beside.environment["FREECLOUD_VOLUME_DATA"] == str(contents["data"])

    place_volumes(work, PLAN, contents, MOUNTING, [tmp_path / "another" / "run"])
    assert not (work / "var/data").is_symlink()
    assert (work / "a.db").readlink() == Path("/app-volumes/db/a.db")
    place_volumes(work, PLAN, contents, MOUNTING, [work.with_name("exec-2")])
    targets = {bind.source: str(bind.target) for bind in with_folders(launch, PLAN, contents).binds}
    assert targets == {contents["data"]: "/app/var/data", contents["db"]: "/app-volumes/db"}
    collect(work, DATA, contents["data"], has_ended=True)
    assert (work / "var/data").is_dir()


def test_mounts_become_links_when_the_sandbox_loses_its_mount_namespace(launch, contents):
    place_volumes(launch.work, PLAN, contents, MOUNTING, [])
    with pytest.raises(UnavailableError, match="no mount namespace"):
        with_folders(replace(launch, work_at=None), PLAN, contents)
    place_volumes(launch.work, PLAN, contents, bare_sandbox(), [])
    assert read_mounts(launch.work) == {}
    assert [(launch.work / spec.path).readlink() for spec in (DATA, DB)] == [contents["data"], contents["db"] / "a.db"]


@pytest.mark.parametrize("link", ["var", "var/data"])
def test_a_mount_point_is_not_made_through_a_link(launch, contents, tmp_path, link):
    (tmp_path / "outside").mkdir()
    (launch.work / link).parent.mkdir(exist_ok=True)
    (launch.work / link).symlink_to(tmp_path / "outside")
    with pytest.raises(FailedError, match=f"{link} is a symbolic link"):
        place_volumes(launch.work, PLAN, contents, MOUNTING, [])
    assert not list((tmp_path / "outside").iterdir())


def test_a_writes_volume_is_neither_mounted_nor_linked(launch, contents):
    plan = replace(PLAN, volumes=(replace(DATA, is_merged=True),))
    place_volumes(launch.work, plan, contents, MOUNTING, [])
    given = with_folders(launch, plan, contents)
    assert (list(launch.work.iterdir()), given.binds, given.writable) == ([], (), (contents["data"],))
    assert given.environment["FREECLOUD_VOLUME_DATA"] == "/app/var/data"


@pytest.mark.parametrize(("root", "count"), [("var", 1), ("var/data", 1), ("var/data/site", 1), ("public", 0)])
def test_the_front_end_reads_only_the_volumes_that_it_serves(launch, contents, root, count):
    place_volumes(launch.work, PLAN, contents, MOUNTING, [])
    binds = with_served_folders(launch, replace(PLAN, root=root)).binds
    assert binds == (Bind(contents["data"], USUAL / "var/data", writable=False),) * count


def test_the_fixed_path_does_not_hide_the_nodes_own_files():
    assert choose_paths([Path("/application"), Path("/srv/app")]).work == USUAL
    assert choose_paths([Path("/usr"), Path("/app/state/apps")]).work == SPARE


def with_volume(sandbox, home, code):
    launch = app(sandbox, home, code, work_at=USUAL)
    (home / "content").mkdir()
    (launch.work / "var/data").mkdir(parents=True)
    binds = (Bind(home / "content", USUAL / "var/data", writable=True),)
    return replace(launch, writable=(*launch.writable, home / "content"), binds=binds)


@pytest.mark.slow
async def test_the_folder_above_a_mount_point_stays_in_place_under_bubblewrap(home):
    sandbox = await with_mounts(SandboxLevel.BUBBLEWRAP, home)
    code = """
import errno
try:
    os.rename("var", "elsewhere")
except OSError as error:
    tell(error=errno.errorcode[error.errno], is_mount=" /app/var " in open("/proc/mounts").read())
"""
    assert await result_of(sandbox, with_volume(sandbox, home, code)) == {"error": "EBUSY", "is_mount": False}


@pytest.mark.slow
async def test_a_run_does_not_start_if_a_link_has_replaced_its_mount_point(home):
    sandbox = await with_mounts(SandboxLevel.LANDLOCK, home)
    launch = with_volume(sandbox, home, "")
    (launch.work / "var").rename(launch.work / "elsewhere")
    (launch.work / "var").symlink_to("elsewhere")
    run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
    assert (await run.wait_exit()).code == 126
    lines = [line.text for line in read_tail(launch.log, 10, 4096)[0]]
    assert "freecloud: cannot mount /app/var/data: the path leads through a symbolic link" in lines
