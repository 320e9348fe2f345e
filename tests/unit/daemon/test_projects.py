"""The order of a project's deploy, its decisions, its lock and its archives."""

from __future__ import annotations

import io
import tarfile
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ledger.records import App, Release, ReleaseState
from daemon.apps.compose.sources import PathKind
from daemon.apps.projects import lock
from daemon.apps.projects.archives import ArchiveSource, copy_part, is_within
from daemon.apps.projects.decisions import Handover, handovers, image_key, is_same_release
from daemon.apps.projects.lock import ProjectLock
from daemon.apps.projects.origin import Identity, with_origin
from daemon.apps.projects.schedule import RECENT_S, Schedule, Step, in_order
from mesh.errors import ConflictError, NoQuorumError, RefusedError, UsageError
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import Manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.daemon.test_pending_secrets import Shop

CHAIN = {"web": ["migrate"], "migrate": ["db"], "db": [], "cache": []}
TEXT = "name: shop-web\nimage: web:1\nproject: shop\nreplicas: 1\n"


def test_services_follow_their_dependencies_and_independent_ones_start_together() -> None:
    assert in_order(CHAIN) == ["db", "cache", "migrate", "web"]
    schedule = Schedule(CHAIN, {})
    assert (schedule.take_ready(), schedule.take_ready()) == (["db", "cache"], [])
    schedule.succeed("db", 0)
    assert schedule.take_ready() == ["migrate"]  # without waiting for the cache
    schedule.succeed("migrate", 1)
    assert schedule.take_ready() == ["web"]
    schedule.succeed("web", 2)
    assert (schedule.take_ready(), schedule.is_over) == ([], False)
    schedule.succeed("cache", 3)
    assert (schedule.take_ready(), schedule.is_over) == ([], True)


def test_a_cycle_is_refused() -> None:
    with pytest.raises(UsageError, match="cannot order the services a, b"):
        in_order({"a": ["b"], "b": ["a"], "c": []})


def test_nothing_new_starts_after_a_failure() -> None:
    schedule = Schedule(CHAIN, {})
    schedule.take_ready()
    assert schedule.fail("cache", 0) == []
    assert (schedule.take_ready(), schedule.is_over) == ([], False)
    schedule.succeed("db", 1)
    assert (schedule.take_ready(), schedule.is_over) == ([], True)
    assert (schedule.steps["migrate"], schedule.steps["web"]) == (Step.WAITING, Step.WAITING)


def test_a_service_that_failed_before_its_peer_was_up_gets_one_more_attempt() -> None:
    schedule = Schedule({"web": [], "db": [], "proxy": ["web"]}, {"web": ["web", "db", "proxy"]})
    schedule.take_ready()
    assert (schedule.fail("web", 5), schedule.take_ready()) == (["db"], [])
    schedule.succeed("db", 30)
    assert schedule.take_ready() == ["web"]
    assert (schedule.fail("web", 31), schedule.take_ready(), schedule.is_over) == ([], [], True)


@pytest.mark.parametrize(
    ("after", "up_at", "is_new", "missed"),
    [([], 99, True, ["db"]), ([], 99 - RECENT_S, True, []), ([], 99, False, []), (["db"], 99, True, [])],
)
def test_only_a_peer_that_came_up_late_excuses_a_failure(
    after: list[str], up_at: float, is_new: bool, missed: list[str]
) -> None:
    schedule = Schedule({"web": after, "db": []}, {"web": ["db"]})
    schedule.take_ready()
    schedule.succeed("db", up_at, is_new=is_new)
    schedule.take_ready()
    assert (schedule.fail("web", 100), schedule.take_ready()) == (missed, ["web"] if missed else [])


def test_services_that_fail_while_waiting_for_each_other_end_the_deploy() -> None:
    schedule = Schedule({"a": [], "b": []}, {"a": ["b"], "b": ["a"]})
    schedule.take_ready()
    assert (schedule.fail("a", 1), schedule.fail("b", 2)) == (["b"], ["a"])
    assert (schedule.take_ready(), set(schedule.steps.values())) == ([], {Step.FAILED})


def test_services_that_missed_each_other_and_their_database_are_tried_again_together() -> None:
    names = ["a", "b", "db"]
    schedule = Schedule(dict.fromkeys(names, ()), dict.fromkeys(names, names))
    schedule.take_ready()
    schedule.fail("a", 1)
    schedule.fail("b", 2)
    schedule.succeed("db", 20)
    assert schedule.take_ready() == ["a", "b"]


def built(text: str, digest: str = "sha256:1") -> Manifest:
    manifest = parse(text)
    assert manifest.container is not None
    return replace(manifest, container=replace(manifest.container, images=(Image("amd64", digest, 1),)))


def test_a_service_is_unchanged_only_if_its_manifest_image_and_files_are() -> None:
    stored = encode_manifest(replace(built(TEXT), secrets=("env:shop-web", "env:shop-web:3")))
    release = Release("shop-web", 1, "files", 1, stored, TEXT, 0, ())
    app = App("shop-web", 1, 0, 1, ReleaseState.STABLE, "", 0, 1)
    assert is_same_release(app, release, built(TEXT), TEXT, "files")
    assert is_same_release(app, release, built(TEXT), f"# written differently\n{TEXT}", "files")
    moved = replace(release, manifest_text=with_origin(TEXT, Identity(ids=("a" * 16,)), ""))
    assert is_same_release(app, moved, replace(built(TEXT), secrets=("differs",)), TEXT, "files")
    assert not is_same_release(app, release, built(TEXT), TEXT, "other files")
    assert not is_same_release(app, release, built(TEXT, "sha256:2"), TEXT, "files")
    assert not is_same_release(app, release, built(f"{TEXT}user: app"), f"{TEXT}user: app", "files")
    assert not is_same_release(replace(app, replicas=3), release, built(TEXT), TEXT, "files")
    assert not is_same_release(replace(app, state=ReleaseState.FAILED), release, built(TEXT), TEXT, "files")


def test_services_share_an_image_unless_it_differs_in_platform() -> None:
    assert image_key(parse(TEXT)) == image_key(parse("name: other\nimage: web:1\nuser: app"))
    assert image_key(parse(TEXT)) != image_key(parse(f"{TEXT}platform: linux/arm64"))


def test_ports_move_between_services_and_from_pruned_ones() -> None:
    owners = {80: "p-web", 81: "p-old", 82: "foreign", 83: "p-new"}
    wanted = {"p-web": [], "p-new": [80, 81, 82, 83]}
    moved = [Handover(80, "p-web", "p-new"), Handover(81, "p-old", "p-new")]
    assert handovers(wanted, owners, ["p-old"], prune=True) == moved
    with pytest.raises(RefusedError, match="p-old publishes it"):
        handovers(wanted, owners, ["p-old"], prune=False)
    with pytest.raises(RefusedError, match="p-a publishes it too"):
        handovers({"p-a": [90], "p-b": [90]}, {}, [], prune=False)


async def no_wait() -> None:
    await trio.lowlevel.checkpoint()


@pytest.mark.autojump
async def test_the_lock_lets_one_client_work_at_a_time_and_survives_a_key_rotation(tmp_path: Path) -> None:
    shop, steps = Shop(tmp_path), []

    async def work(name: str) -> None:
        steps.append(f"{name} begins")
        await trio.sleep(lock.TAKE_OVER_S)
        shop.rotate_key(2 if name == "first" else 3)
        await trio.sleep(lock.TAKE_OVER_S)
        steps.append(f"{name} ends")

    async with trio.open_nursery() as nursery:
        for name in ("first", "second"):
            nursery.start_soon(
                ProjectLock(shop.ledger, shop.sealed, "p", "n1").run, lambda name=name: work(name), no_wait
            )
            await trio.sleep(1)
    assert (steps, list(shop.state.secrets)) == (["first begins", "first ends", "second begins", "second ends"], [])


@pytest.mark.autojump
async def test_a_holder_without_a_quorum_stops_before_another_takes_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = Shop(tmp_path)

    async def no_quorum(*, deadline: float) -> None:
        raise NoQuorumError("no quorum")

    async def cut_off() -> None:
        monkeypatch.setattr(shop.ledger, "read_barrier", no_quorum)
        await trio.sleep_forever()

    async def now() -> float:
        return trio.current_time()

    began = trio.current_time()
    with pytest.raises(ConflictError, match="could not renew its lock"):
        await ProjectLock(shop.ledger, shop.sealed, "p", "n1").run(cut_off, no_wait)
    stopped = trio.current_time()
    monkeypatch.undo()
    taken = await ProjectLock(shop.ledger, shop.sealed, "p", "n1").run(now, no_wait)
    assert stopped - began < lock.TAKE_OVER_S <= taken - stopped


def zipped(path: Path, files: dict[str, str]) -> Path:
    with zipfile.ZipFile(path, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return path


def test_a_services_bundle_depends_only_on_its_own_files(tmp_path: Path) -> None:
    files, parts = {"./conf/a": "1", "conf/empty/": "", "conf.d/b": "2", "compose.yaml": "x"}, []
    for changed in ({}, {"conf.d/b": "3"}, {"./conf/a": "4"}):
        with zipped(tmp_path / "source.zip", files | changed).open("rb") as archive:
            copy_part(archive, part := io.BytesIO(), lambda path: path if is_within(path, ["conf"]) else None)
            source = ArchiveSource("shop", archive, {".env": b"A=1"})
            assert (source.read("compose.yaml"), source.read(".env")) == (b"x", b"A=1")
        parts.append(part.getvalue())
    assert parts[0] == parts[1] != parts[2]
    with tarfile.open(fileobj=io.BytesIO(parts[0])) as made:
        assert [(each.name, each.size) for each in made] == [("conf/a", 1), ("conf/empty", 0)]
    kinds = [source.kind(path) for path in (".", "conf", "conf/empty", "conf/a", "data")]
    assert kinds == [PathKind.FOLDER, PathKind.FOLDER, PathKind.EMPTY_FOLDER, PathKind.FILE, PathKind.MISSING]
