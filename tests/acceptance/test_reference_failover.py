"""Each machine of the reference mesh loses power in turn, and every program returns by itself with its data."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from threading import Event

import httpx
import pytest

from bench.meshes import scratch
from tests.e2e.cluster import wait_until
from tests.e2e.ordinary_user import OWNER, as_ordinary_user
from tests.e2e.reference import ENTRIES, missing, reference_mesh
from tests.e2e.reference.commands import run
from tests.e2e.reference.mesh import ANSWER_S
from tests.e2e.replicated_volumes import logs_on_failure, require_mounts
from tests.e2e.wheel import install_wheel
from tests.tiers import sized

PROGRAMS = sized(("gitea", "radicale", "valkey"), full=ENTRIES)
UNSYNCED_S = 3.0
"""TiddlyWiki and Valkey answer a second before they write, and a write that is not synced may take another."""

pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.default_timing]


def gitea(mesh, node, method, path, **options):
    with mesh.login("gitea", node) as login, login.http(auth=(login.user, login.password)) as http:
        return http.request(method, path.format(user=login.user), **options)


@contextmanager
def creating_repositories(mesh, node, attempts):
    """Create empty repositories, for which Git syncs nothing. `attempts` says of each if it was acknowledged."""
    stop = Event()

    def create():
        while not stop.wait(0.05):
            name = f"r{len(attempts)}"
            attempts[name] = False
            with suppress(httpx.TransportError):
                attempts[name] = gitea(mesh, node, "POST", "/api/v1/user/repos", json={"name": name}).is_success

    before = sum(attempts.values())
    with ThreadPoolExecutor(1) as pool:
        creator = pool.submit(create)
        try:
            wait_until("Gitea creates repositories", lambda: sum(attempts.copy().values()) > before + 2)
            yield
        finally:
            stop.set()
    creator.result()


def check_repositories(mesh, node, attempts):
    """Check that Gitea lists each acknowledged repository, and has the files of each one that it lists."""
    listed = set()
    for number in count(1):
        if not (page := gitea(mesh, node, "GET", "/api/v1/user/repos", params={"page": number}).json()):
            break
        listed |= {each["name"] for each in page}
    assert {name for name, is_acknowledged in attempts.items() if is_acknowledged} <= listed
    for name in listed:
        refs = gitea(mesh, node, "GET", f"/{{user}}/{name}.git/info/refs", params={"service": "git-upload-pack"})
        assert refs.is_success and b"git-upload-pack" in refs.content, f"{name}: {refs.status_code} {refs.text}"


def wait_until_any_can_fail(mesh):
    def can_fail():
        status = mesh.node.status()
        assert len(status.get("tolerance", {}).get("can_lose", ())) == 3, run(mesh.node, "status").out
        return True

    wait_until("any node may fail", can_fail, ANSWER_S, poll_s=1.0)
    mesh.wait_until_all_answer()


def outage_s(mesh, name, mark, node, since):
    def has_mark():
        try:
            mesh.read(name, mark, node)
        except Exception as error:
            raise AssertionError(f"{type(error).__name__}: {error}") from error
        return True

    wait_until(f"{name} has {mark}", has_mark, ANSWER_S, poll_s=0.5)
    return round(time.monotonic() - since, 1)


def lose_power(mesh, victim, attempts):
    other, mark = next(node for node in mesh.cluster.nodes if node is not victim), f"before{victim.name}"
    hit = [name for name in mesh.programs if victim.name in mesh.replicas(name).values()]
    mesh.write_all(mark, other)
    time.sleep(UNSYNCED_S)
    with creating_repositories(mesh, other, attempts):
        mesh.cut_power(victim)
        cut_at = time.monotonic()
    with ThreadPoolExecutor(len(PROGRAMS)) as pool:
        outages = {name: pool.submit(outage_s, mesh, name, mark, other, cut_at) for name in PROGRAMS}
    print(f"{victim.name} ran {hit}; seconds until each answered:", {k: each.result() for k, each in outages.items()})
    check_repositories(mesh, other, attempts)
    mesh.power_on(victim)
    return mark


@pytest.mark.deadline(600 + 600 * len(PROGRAMS))
@pytest.mark.parametrize("user", ["root", "ordinary"])
def test_every_program_returns_with_its_data(user, tmp_path):
    require_mounts()
    if why := missing(PROGRAMS):
        pytest.skip(why)
    with scratch() as folder:
        owner = {}
        if user == "ordinary":
            prefix = as_ordinary_user(tmp_path / "etc", has_fuse=True)
            owner = {"command": install_wheel(folder), "uid": OWNER, "prefix": prefix}
        with reference_mesh(folder, PROGRAMS, **owner) as mesh, logs_on_failure(mesh.cluster):
            marks, attempts = [], {}
            for victim in mesh.cluster.nodes:
                wait_until_any_can_fail(mesh)
                marks.append(lose_power(mesh, victim, attempts))
            wait_until_any_can_fail(mesh)
            for mark in marks:
                mesh.read_all(mark)
