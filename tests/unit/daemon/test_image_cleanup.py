"""Deleting unused images from the mesh's store, also while deploys reuse their blobs."""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest
import trio

from daemon.api.apps.image_store_handlers import list_images, prune_images
from daemon.apps.images.cleanup import RETRY_S, Cleanup
from daemon.apps.images.retention import CLAIM_MS, UNUSED_MS, Claim, Marker, Use, kept_releases, plan_sweep
from daemon.apps.images.service import BUCKET_CHECK_S, ImageService
from daemon.base.changes import ChangeSignal
from daemon.deploys.steps.images import check_rollback
from mesh.errors import MissingError, NoQuorumError
from tests.unit.daemon.image_store import Mesh

NOW_MS = 10 * UNUSED_MS


@pytest.fixture
def mesh(tmp_path):
    return Mesh(tmp_path)


def marker(digest, unused_ms=None, architecture=""):
    return Marker(digest, f"{digest}-1", 1, architecture, unused_ms is not None, NOW_MS - (unused_ms or 0))


def test_an_unused_blob_is_marked_and_deleted_a_day_later():
    fresh, waiting, due = marker("fresh"), marker("waiting", UNUSED_MS - 5), marker("due", UNUSED_MS)
    manifest, again = marker("manifest", UNUSED_MS, "amd64"), marker("again", UNUSED_MS)
    markers, uses = [fresh, waiting, due, manifest, again, marker("used")], [Use(frozenset({"used", "again"}))]
    sweep = plan_sweep({}, markers, [], uses, NOW_MS)
    assert (sweep.mark, sweep.unmark, sweep.delete, sweep.next_ms) == ((fresh,), (again,), (manifest, due), NOW_MS + 5)
    assert plan_sweep({}, markers, [], uses, NOW_MS, prune=True).delete == (manifest, due, fresh, waiting)
    assert plan_sweep({}, markers[-1:], [], uses, NOW_MS).next_ms is None


@pytest.mark.parametrize(
    ("age_ms", "use", "is_live"),
    [
        (CLAIM_MS - 1, Use(frozenset()), True),
        (CLAIM_MS, Use(frozenset()), False),
        (10, Use(frozenset("ab"), NOW_MS - 5), False),
        (10, Use(frozenset("ab"), NOW_MS - 15), True),  # an earlier deploy of the same image
        (10, Use(frozenset("a"), NOW_MS - 5), True),  # another image with the same base
    ],
)
def test_a_claim_lasts_until_its_release_exists_or_an_hour_has_passed(age_ms, use, is_live):
    claim, blob = Claim("image", frozenset("ab"), NOW_MS - age_ms), marker("b", UNUSED_MS)
    sweep = plan_sweep({}, [blob], [claim], [use], NOW_MS, prune=True)
    assert (sweep.ended == (), blob in sweep.delete) == (is_live, not is_live and "b" not in use.digests)


def test_content_without_a_marker_is_deleted_once_its_upload_must_have_ended():
    sweep = plan_sweep({"a-1": 0, "a-0": 0, "b-1": NOW_MS - 5}, [marker("a")], [], [Use(frozenset("a"))], NOW_MS)
    assert (sweep.orphans, sweep.next_ms) == (("a-0",), NOW_MS - 5 + CLAIM_MS)


def test_the_last_five_releases_are_kept_and_those_that_run_or_a_rollback_needs():
    releases = {("web", number): number for number in range(1, 11)} | {("db", 1): "db"}
    apps = {"web": SimpleNamespace(name="web", current=2, previous_stable=4)}
    assert kept_releases(apps, releases, [("web", 1), ("gone", 1)]) == ["db", 1, 2, 4, 6, 7, 8, 9, 10]


async def test_an_old_release_loses_its_image_after_a_day_and_shared_layers_stay(mesh):
    images = [await mesh.deploy("web", "base", str(number)) for number in range(6)]
    services = SimpleNamespace(images=mesh, ledger=mesh.ledger)
    mesh.ledger.passed_ms += CLAIM_MS
    assert await mesh.sweep() == []
    mesh.ledger.passed_ms += UNUSED_MS - 1000
    assert await mesh.sweep() == []
    mesh.ledger.passed_ms += 1000
    assert len(await mesh.sweep()) == 3
    assert [await mesh.has(image) for image in images] == [False, *[True] * 5]
    await check_rollback(services, mesh.ledger.state.releases["web", 2])
    with pytest.raises(MissingError, match=r"cannot roll back web to release 1: its image \w+ is no longer stored"):
        await check_rollback(services, mesh.ledger.state.releases["web", 1])
    mesh.remove("web")
    mesh.ledger.passed_ms += CLAIM_MS
    await mesh.sweep(prune=True)
    assert mesh.keys("") == []


async def test_a_prune_spares_a_deploy_in_progress_and_the_list_says_so(mesh):
    events = []
    clock, log = SimpleNamespace(now_ms=mesh.now_ms), SimpleNamespace(add=lambda kind, text: events.append(kind))
    services = SimpleNamespace(images=mesh, ledger=mesh.ledger, leaders_clock=clock, events=log)
    services.checkpoints = SimpleNamespace(images=set)
    call = SimpleNamespace(services=services)
    assert await list_images(call) == {"images": [], "size_bytes": 0, "unused_bytes": 0}
    used, removed, lost = [await mesh.deploy(app, "base", app) for app in ("web", "old", "lost")]
    await mesh.sweep()
    mesh.remove("old")
    await mesh.store.blobs.delete(await mesh.store.blobs.find(lost.digest))
    coming = await mesh.store.add_folder(mesh.layout("base", "coming"))
    states = {each["digest"]: each["state"] for each in (await list_images(call))["images"]}
    assert [states[each.digest] for each in (used, removed, lost, coming)] == [
        "in-use",
        "unused",
        "missing",
        "deploying",
    ]
    pruned = await prune_images(call)
    assert (pruned["deleted"], pruned["spared"], events) == ([removed.digest], [coming.digest], ["images.deleted"])
    assert [await mesh.has(each) for each in (used, removed, coming)] == [True, False, True]


@pytest.mark.parametrize("interrupted", ["deploy", "prune"])
async def test_a_deploy_keeps_its_image_wherever_a_prune_falls(tmp_path, interrupted):
    """One of the two runs in full before the Nth write of the other, for every N."""
    for step in count():
        mesh = Mesh(tmp_path / str(step))
        image = await mesh.store.add_folder(folder := mesh.layout("one"))
        mesh.ledger.passed_ms += CLAIM_MS
        actions = {"deploy": lambda: mesh.store.add_folder(folder), "prune": lambda: mesh.sweep(prune=True)}  # noqa: B023
        outer, (inner,) = actions.pop(interrupted), actions.values()
        has_run = interrupt(mesh.ledger, step, inner)
        await outer()
        if not has_run():
            break
        assert await mesh.has(image), step
    assert step > 5


def interrupt(ledger, step, action):
    propose, calls = ledger.propose, count()

    async def hooked(entry, *, deadline):
        if next(calls) == step:
            ledger.propose = propose
            await action()
        return await propose(entry, deadline=deadline)

    ledger.propose = hooked
    return lambda: ledger.propose is not hooked


async def test_a_deposed_leaders_old_plan_deletes_nothing_that_was_stored_again(mesh):
    image = await mesh.store.add_folder(folder := mesh.layout("one"))
    mesh.ledger.passed_ms += CLAIM_MS
    old = (await mesh.sweeper.survey(prune=True)).sweep
    assert len(await mesh.sweep(prune=True)) == 3
    await mesh.store.add_folder(folder)
    assert await mesh.sweeper.apply(replace(old, orphans=tuple(each.content for each in old.delete))) == []
    assert await mesh.has(image)
    assert len(mesh.keys("claims/")) == 1


def service_of(mesh, events):
    mesh.ledger.state.secrets = {}
    core = SimpleNamespace(
        ledger=mesh.ledger,
        home=SimpleNamespace(containers=mesh.folder / "containers"),
        identity=SimpleNamespace(node_id="me"),
        keys=None,
        change_signal=ChangeSignal(),
        leaders_clock=SimpleNamespace(now_ms=mesh.now_ms),
        events=SimpleNamespace(add=lambda kind, text: events.append(kind)),
        headroom=SimpleNamespace(check_data_addition=lambda: None, is_disk_full=lambda: False),
    )
    return ImageService(core, None, mesh.files, None, SimpleNamespace(register=lambda method, handler: None))


@pytest.mark.autojump
async def test_nothing_is_loaded_until_the_leader_finds_the_bucket(mesh):
    service = service_of(mesh, [])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.run)
        await trio.sleep(100 * BUCKET_CHECK_S)
        assert not {"store", "local"} & vars(service).keys()
        await mesh.store.blobs.claim([], "failed")
        mesh.ledger.state.secrets["bucket:1"] = None
        mesh.ledger.passed_ms += CLAIM_MS
        service.core.change_signal.notify()
        await trio.sleep(2 * BUCKET_CHECK_S)
        assert mesh.keys("") == []
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_a_cleanup_that_keeps_failing_is_shown_until_it_succeeds(mesh):
    await mesh.store.blobs.claim([], "failed")
    cleanup = Cleanup(service_of(mesh, events := []))
    mesh.ledger.stale, mesh.ledger.leader = NoQuorumError("no quorum"), None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cleanup.run)
        await trio.sleep(RETRY_S / 2)
        assert cleanup.warnings() == []
        await trio.sleep(5 * RETRY_S)
        assert events == ["images.cleanup-failed"]
        assert cleanup.warnings()[0].startswith("unused images are not being deleted from the mesh: ")
        mesh.ledger.stale = None
        await trio.sleep(2 * RETRY_S)
        assert cleanup.warnings() == []
        nursery.cancel_scope.cancel()


async def test_the_image_of_a_removed_app_stays_while_a_checkpoint_needs_it(mesh):
    image = await mesh.deploy("web", "base")
    mesh.ledger.state.apps.clear()
    mesh.ledger.state.releases.clear()
    mesh.ledger.passed_ms += CLAIM_MS
    mesh.pinned.add(image.digest)
    assert not await mesh.sweep(prune=True)
    mesh.pinned.clear()
    assert image.digest in {marker.digest for marker in await mesh.sweep(prune=True)}
