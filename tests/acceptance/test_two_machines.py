"""Three catalog programs on two machines of a LAN: the second is cut off, each reboots, and the main one is lost."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from threading import Event

import pytest

from bench.meshes import scratch
from tests.acceptance.test_two_nodes import wait_for_main
from tests.e2e.bank_clients import connect
from tests.e2e.catalog.ihatemoney import CODE
from tests.e2e.cluster import wait_until
from tests.e2e.groups import get, put
from tests.e2e.reference.commands import run
from tests.e2e.reference.lan import lan_mesh, missing
from tests.e2e.reference.mesh import FIRST_MARK

PROGRAMS = ("gitea", "ihatemoney", "radicale")
ON_VOLUMES = {"gitea", "radicale"}
PROJECT = f"mark-{FIRST_MARK}"
MEMBERS = f"/api/projects/{PROJECT}/members"
BUCKET = "marks"

pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.default_timing, pytest.mark.deadline(3600)]


class Clients:
    """One writer for each program, for the built-in SQL and for files. Each remembers its acknowledged marks."""

    def __init__(self, mesh):
        self._mesh, self._numbers = mesh, count()
        self.marks = {name: [] for name in (*PROGRAMS, "sql", "files")}
        run(mesh.node, "db", "query", "CREATE TABLE marks (mark text PRIMARY KEY)")
        mesh.node.client.call("PUT", f"/v1/buckets/{BUCKET}")

    def _write(self, name, mark, node):
        if name == "sql":
            with node.host.namespace.entered(), connect(node) as session:
                session.execute("INSERT INTO marks VALUES (%s)", (mark,))
        elif name == "files":
            put(node, BUCKET, mark, mark.encode() * 5000)
        elif name == "gitea":  # its own client makes a repository, which takes seconds without any fault
            with self._mesh.login(name, node) as login, login.http(auth=(login.user, login.password)) as http:
                http.post(
                    f"/api/v1/repos/{login.user}/{PROJECT}/labels", json={"name": mark, "color": "#000000"}
                ).raise_for_status()
        elif name == "ihatemoney":  # its own client signs in each time, which the program limits
            with self._mesh.login(name, node) as login, login.http(auth=(PROJECT, CODE)) as http:
                http.post(MEMBERS, data={"name": mark}).raise_for_status()
        else:
            self._mesh.write(name, mark, node)

    def _keep_writing(self, name, node, stop):
        """Return the longest time without an acknowledgement, and the number of failed writes."""
        last, longest_s, failures = time.monotonic(), 0.0, 0
        while True:
            is_last, mark = stop.is_set(), f"m{next(self._numbers)}"
            try:
                self._write(name, mark, node)
            except Exception:
                failures += 1
                assert time.monotonic() - last < 600, f"{name} stays down"
            else:
                self.marks[name].append(mark)
                last, longest_s = time.monotonic(), max(longest_s, time.monotonic() - last)
                if is_last:
                    return round(longest_s, 1), failures
            time.sleep(0.3)

    @contextmanager
    def writing(self, what, node):
        stop = Event()
        with ThreadPoolExecutor(len(self.marks)) as pool:
            writers = {name: pool.submit(self._keep_writing, name, node, stop) for name in self.marks}
            try:
                yield
            finally:
                stop.set()
        print(
            f"{what}: longest pause in seconds, and failed writes:",
            {key: each.result() for key, each in writers.items()},
        )

    def check(self, node):
        with node.host.namespace.entered(), connect(node) as session:
            assert {*self.marks["sql"]} <= {mark for (mark,) in session.execute("SELECT mark FROM marks")}
        assert all(get(node, BUCKET, mark) == mark.encode() * 5000 for mark in self.marks["files"])
        with self._mesh.login("ihatemoney", node) as login, login.http(auth=(PROJECT, CODE)) as http:
            assert {*self.marks["ihatemoney"]} <= {each["name"] for each in http.get(MEMBERS).json()}
        with self._mesh.login("gitea", node) as login, login.http(auth=(login.user, login.password)) as http:
            path, labels = f"/api/v1/repos/{login.user}/{PROJECT}/labels", set()
            for number in count(1):
                if not (page := http.get(path, params={"page": number}).raise_for_status().json()):
                    break
                labels |= {each["name"] for each in page}
            assert {*self.marks["gitea"]} <= labels
        for mark in self.marks["radicale"]:
            self._mesh.read("radicale", mark, node)


def wait_until_either_can_stop(mesh):
    wait_for_main(mesh.cluster, "n1")
    wait_until("PostgreSQL is on the main node", lambda: "primary on n1" in mesh.node.status()["postgres"], 300)
    for node in mesh.cluster.nodes:
        run(node, "health", "--can-stop", "--wait")


def test_the_programs_outlast_a_cut_two_reboots_and_the_loss_of_the_main_node():
    if why := missing(PROGRAMS):
        pytest.skip(why)
    with scratch() as folder, lan_mesh(folder, PROGRAMS, nodes=2) as mesh:
        first, second = mesh.cluster.nodes
        clients = Clients(mesh)
        wait_until_either_can_stop(mesh)
        with clients.writing("no fault", first):
            time.sleep(10)
        with clients.writing("the second is cut off", first):
            second.host.namespace.run("ip", "link", "set", "eth0", "down")
            wait_until(
                "the alert opens", lambda: any(each["code"] == "one-copy" for each in first.status()["alerts"]), 180
            )
        with clients.writing("the second returns", first):
            mesh.plug_in(second.host)
            wait_until_either_can_stop(mesh)
        for rebooted, other in ((second, first), (first, second)):
            with clients.writing(f"{rebooted.name} reboots", other):
                run(rebooted, "down")
                mesh.cut_power(rebooted)
                time.sleep(10)
                mesh.power_on(rebooted)
                wait_until_either_can_stop(mesh)
            clients.check(rebooted)

        for name in ON_VOLUMES:
            mesh.write(name, "saved", first)
        with clients.writing("before the loss", first):
            time.sleep(5)
        mesh.cut_power(first)
        wait_until("the second has no quorum", lambda: not second.status()["quorum"]["has_quorum"])
        began = time.monotonic()
        done = run(second, "recover", "--yes", second.status()["mesh"]["id"])
        print(done.out, done.err, f"the takeover took {time.monotonic() - began:.0f} s")
        mesh.wait_until_all_answer(via=second)
        print(f"all programs answered after {time.monotonic() - began:.0f} s")
        clients.check(second)
        for name in ON_VOLUMES:
            mesh.read(name, "saved", second)
