"""One node with 2 GB of memory: many idle apps, updates when it is full, and an app that takes all of it."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.meshes import scratch
from tests.e2e import images, registry
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.container_limits import container_limits, missing
from tests.e2e.sample_app import PROGRAM, worked
from tests.tiers import sized

MISSING = missing() or images.missing() or registry.missing()
pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING or "")

SERVE = "trap 'exit 0' TERM; httpd -f -p 8000 -h /www & wait $$!"
HOLD = "dd if=/dev/zero bs={}M count=1 | sleep 3600"
HOGS = {
    "process": HOLD.format(2000),
    "processes": f"for i in $(seq 50); do {HOLD.format(50)} & done; wait",
    "tmpfs": "for i in $(seq 30); do dd if=/dev/zero of=/scratch/$i bs=1M count=100; done",
}


@pytest.fixture(scope="module")
def machine():
    with (
        scratch() as folder,
        registry.registry(folder / "registry", password=False) as server,
        container_limits(2 << 30) as limits,
        cluster(folder) as mesh,
    ):
        images.make_image(folder / "box")
        server.push(folder / "box", "library/box:1")
        node = Daemon("n1", folder / "n1", prefix=limits.machine_prefix, environment=dict(server.environment))
        mesh.nodes.append(node)
        worked(node.up())
        node.prefix = ()  # the commands run outside
        yield node


@pytest.fixture
def node(machine):
    yield machine
    for app in machine.client.get("/v1/apps")["apps"]:
        machine.client.delete(f"/v1/apps/{app['name']}")


def deploy(node, folder, manifest=None):
    """Deploy the test program, with this app.yaml or else by detection."""
    folder.mkdir(exist_ok=True)
    (folder / "app.py").write_text(PROGRAM)
    if manifest is None:
        (folder / "Procfile").write_text("web: python3 app.py\n")
    else:
        (folder / "app.yaml").write_text(json.dumps({"name": folder.name, "command": "python3 app.py"} | manifest))
    return node.run("deploy", str(folder))


def deploy_services(node, folder, services):
    folder.mkdir(exist_ok=True)
    (folder / "compose.yaml").write_text(json.dumps({"services": services}))
    worked(node.run("deploy", "--compose", str(folder)))


def replicas(node):
    apps = (node.client.get(f"/v1/apps/{app['name']}") for app in node.client.get("/v1/apps")["apps"])
    return {each["id"]: each for app in apps for each in app["placed"]}


def test_an_update_that_does_not_fit_takes_the_old_replicas_place_and_gives_it_back(node, tmp_path):
    large = {"resources": {"memory": "1500Mi"}}
    worked(deploy(node, tmp_path / "web", large | {"env": {"MODE": "first"}}))
    done = node.run("apps", "set", "web", "env.MODE=second")
    assert "web-1 was replaced in place" in worked(done) + done.err
    assert node.get("web")[2] == b"second"

    done = node.run("apps", "set", "web", "command=no-such-program")
    assert done.status == 1 and "rolled back to release 2" in done.err
    wait_until("the old release serves again", lambda: node.get("web")[2] == b"second")
    assert [each["release"] for each in replicas(node).values()] == [2]


@pytest.mark.nightly
def test_many_idle_apps_run_together_and_each_can_be_updated(node, tmp_path):
    apps, count = [f"app{number}" for number in range(sized(9, full=20))], sized(3, full=10)
    service = {"image": "box:1", "command": ["sh", "-c", SERVE]}
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda name: worked(deploy(node, tmp_path / name)), apps))
        for mode in ("first", "second"):
            services = {f"s{number}": service | {"environment": {"MODE": mode}} for number in range(count)}
            deploy_services(node, tmp_path / "shop", services)
        updates = list(pool.map(lambda name: node.run("apps", "set", name, "env.MODE=second"), apps))
    assert not [done.err for done in updates if done.status or "in place" in done.out + done.err]
    assert {node.get(name)[2] for name in apps} == {b"second"}
    found = [(each["release"], each["health"]) for each in replicas(node).values()]
    assert found == [(2, "healthy")] * (len(apps) + count)


@pytest.mark.nightly
@pytest.mark.parametrize("hog", HOGS)
def test_an_app_that_takes_all_memory_harms_no_other(node, tmp_path, hog):
    worked(deploy(node, tmp_path / "web"))
    holds = f"{HOLD.format(200)} & "  # a larger process than any of the small ones
    takes = f"(until [ -e /tmp/go ]; do sleep 0.1; done; {HOGS[hog].replace('$', '$$')}) & "
    services = {
        "large": {"image": "box:1", "command": ["sh", "-c", holds + SERVE]},
        "hog": {"image": "box:1", "command": ["sh", "-c", takes + SERVE], "tmpfs": ["/scratch:size=4g"]},
    }
    deploy_services(node, tmp_path / hog, services)
    pid = node.pid
    node.run("apps", "exec", f"{hog}-hog", "--", "touch", "/tmp/go")

    def kills():
        return [text for text in node.status()["warnings"] if "the machine ran short" in text]

    wait_until("the app is named", lambda: any(text.startswith(f"{hog}-hog-") for text in kills()))
    assert node.get("web")[0] == 200 and node.pid == pid
    assert not [text for text in kills() if "-hog-" not in text]
    assert not any(each["restarts"] for name, each in replicas(node).items() if "-hog-" not in name)
