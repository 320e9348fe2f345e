"""A container's new volume starts with the files that the container has at its path."""

import json

import pytest

from tests.acceptance.shared.test_containers import deploy, deployed, inside, replica
from tests.acceptance.test_kept_files import placed, run, wait_set_aside
from tests.acceptance.test_released_mesh import upgrade_all, use_released_version
from tests.e2e import images, registry
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.images import Entry
from tests.e2e.volume_commands import run_volumes
from tests.old_versions import LAST_RELEASE
from tests.tools.restic import require_restic
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))

SEED = {
    "data": Entry(folder=True, mode=0o2750, owner=999),
    "data/seed": Entry("from the image\n", 0o640, owner=33),
    "data/deleted": "from the image\n",
    "data/replaced/old": "from the image\n",
}
WRITE = (
    "cd /data && echo row > app.db && chown 77:78 app.db && chmod 600 app.db && ln -s app.db link"
    " && rm -r deleted replaced && mkdir -m 700 replaced && echo new > replaced/new"
)
LIST = "find /data | sort | xargs stat -c '%N %F %u:%g %a'; cat /data/app.db /data/seed /data/replaced/new"
VOLUME = "volumes: {data: {path: /data, snapshots: off}}\n"
DECLARED = {"Volumes": {"/data": {}}}


@pytest.fixture
def mesh(tmp_path):
    require_own_network()
    require_restic()
    with cluster(tmp_path / "mesh") as made:
        yield made


def volumes(node):
    return {each["name"]: each["node"] for each in run_volumes(node, "list")["volumes"]}


def healthy(node, app, script):
    wait_until(f"{app} has one healthy replica", lambda: [each["health"] for each in placed(node, app)] == ["healthy"])
    return inside(node, app, script)


def test_a_new_volume_starts_with_what_the_container_saw_before_the_release_command(mesh, tmp_path):
    node, _ = mesh.start(2)
    deployed(node, tmp_path, "board", files=SEED)
    expected, home = inside(node, "board", f"{WRITE}; {LIST}"), replica(node, "board")["node"]
    assert "/data/app.db regular file 77:78 600" in expected and "deleted" not in expected
    lines = VOLUME + "release_command: [grep, row, /data/app.db]\n"
    done = deployed(node, tmp_path, "board", lines, files={"data/seed": "of the next image\n"})
    assert "board/data starts with the files that board has at /data" in done.out + done.err
    assert (healthy(node, "board", LIST), volumes(node)) == (expected, {"data": home})
    wait_until("the old layer has gone", lambda: not list(mesh.folder.glob("n*/apps/.[ks][ep][pe]*")))
    assert not run_volumes(node, "list")["set_aside"]


@pytest.mark.nightly
def test_the_files_stay_in_use_after_a_failed_deploy_and_move_into_an_inner_volume(mesh, tmp_path):
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", files=SEED)
    expected = inside(node, "board", f"{WRITE}; {LIST}")
    assert deploy(node, tmp_path, "board", VOLUME + "command: [missing]\n").status == 1
    assert healthy(node, "board", LIST) == expected
    run(node, "apps", "set", "board", "env.A=b")
    assert healthy(node, "board", LIST) == expected
    run(node, "apps", "set", "board", "volumes={data: /data, inner: /data/replaced}")
    assert (healthy(node, "board", LIST), set(volumes(node))) == (expected, {"data", "inner"})
    run(node, "apps", "rollback", "board", "--to", "1")
    assert healthy(node, "board", LIST) == expected


@pytest.mark.nightly
def test_a_stopped_app_gets_the_volume_that_its_next_image_declares(mesh, tmp_path):
    node, _ = mesh.start(2)
    deployed(node, tmp_path, "board", files=SEED)
    expected, home = inside(node, "board", f"{WRITE}; {LIST}"), replica(node, "board")["node"]
    run(node, "apps", "stop", "board")
    deployed(node, tmp_path, "board", config=DECLARED)
    run(node, "apps", "start", "board")
    assert (healthy(node, "board", LIST), volumes(node)["data-bd4741"]) == (expected, home)


@pytest.mark.nightly
def test_several_replicas_deploy_until_one_has_written_data_that_no_volume_can_start_with(mesh, tmp_path):
    [node] = mesh.start(1)
    refused = deploy(node, tmp_path, "board", "replicas: 2\n", files=SEED, config=DECLARED)
    assert "cannot keep the data of board in /data" in refused.err
    deployed(node, tmp_path, "board", "replicas: 2\n", files=SEED)
    deployed(node, tmp_path, "board", "replicas: 2\n", files=SEED, config=DECLARED)
    wait_until("the old replicas have gone", lambda: len(placed(node, "board")) == 2)
    inside(node, "board", "echo row > /data/app.db")
    assert "cannot keep the data of board in /data" in node.run("apps", "set", "board", "env.A=b").err
    assert "cannot start with the files of 2 replicas" in node.run("apps", "set", "board", "replicas=1").err
    run(node, "apps", "set", "board", "replicas=1", "--detach-data")
    assert healthy(node, "board", "ls /data").split() == ["deleted", "replaced", "seed"]
    assert wait_set_aside(node)["app"] == "board"


@pytest.mark.nightly
def test_a_container_goes_on_with_its_files_if_they_cannot_be_copied(mesh, tmp_path):
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", files=SEED)
    expected = inside(node, "board", f"{WRITE}; {LIST}")
    (node.home / "volumes/board").mkdir(parents=True)
    (node.home / "volumes/board/containers").write_text("in the place of the volume's folder")
    assert "cannot put the files of board into a volume" in deploy(node, tmp_path, "board", VOLUME, files=SEED).err
    assert (healthy(node, "board", LIST), volumes(node)) == (expected, {})


@pytest.mark.nightly
@pytest.mark.skipif(bool(registry.missing()), reason=str(registry.missing()))
@pytest.mark.parametrize("owner", ["db", "admin"])
def test_a_compose_services_new_named_volume_starts_with_its_files(mesh, tmp_path, owner):
    images.make_image(tmp_path / "seeded", files=SEED)
    (project := tmp_path / "shop").mkdir()
    with registry.registry(tmp_path / "registry", password=False) as store:
        mesh.environment.update(store.environment)
        [node] = mesh.start(1)
        service = {"image": store.push(tmp_path / "seeded", "seeded:1")}
        (project / "compose.yaml").write_text(json.dumps({"services": {"db": service}}))
        run(node, "deploy", str(project))
        expected = inside(node, "shop-db", f"{WRITE}; {LIST}")
        service["volumes"] = ["data:/data"]
        services = {"db": service, owner: service}
        (project / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
        run(node, "deploy", str(project))
        assert [healthy(node, f"shop-{name}", LIST) for name in ("db", owner)] == [expected] * 2
        assert [each["app"] for each in run_volumes(node, "list")["volumes"]] == [f"shop-{owner}"]


@pytest.mark.nightly
def test_containers_of_the_last_release_keep_their_files_and_keep_deploying(mesh, tmp_path):
    use_released_version(mesh, tmp_path, LAST_RELEASE)
    [node] = mesh.start(1)
    deployed(node, tmp_path, "pair", "replicas: 2\n", config=DECLARED)
    deployed(node, tmp_path, "board", files=SEED)
    deployed(node, tmp_path, "board", files=SEED, config=DECLARED)
    expected = healthy(node, "board", f"{WRITE}; {LIST}")
    assert not volumes(node)
    upgrade_all(mesh)
    run(node, "apps", "set", "pair", "env.A=b")
    run(node, "apps", "set", "board", "env.A=b")
    assert (healthy(node, "board", LIST), list(volumes(node))) == (expected, ["data-bd4741"])
