"""An ordinary user installs each entry from the wheel. Its data survives restarts, a drain, and a backup and restore.

All selected entries share the meshes, so `-k NAME` is the quick way to try one. The first mesh has one node until it
is drained, so that one drain moves every entry.
"""

from __future__ import annotations

import subprocess
import sys
import traceback

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import wait_until
from tests.e2e.reference import ENTRIES, PATIENT, missing, reference_mesh
from tests.e2e.reference.commands import run
from tests.e2e.reference.programs import password_of
from tests.e2e.wheel import install_wheel

pytestmark = pytest.mark.nightly

UID = 23457
ANSWER_S = 300


class Trial:
    """Takes entries through the same steps. An entry that fails one is left out of the later ones."""

    def __init__(self, mesh, entries):
        self.mesh, self.entries = mesh, entries
        self.failures = {}
        self.marks = []

    def each(self, step, action):
        for entry in self.entries:
            if entry not in self.failures:
                try:
                    action(entry)
                except Exception:
                    self.failures[entry] = f"{step}:\n{traceback.format_exc()}"

    def check(self, step):
        """Read back the earlier marks, and write another."""
        mark = f"mark{len(self.marks)}"

        def use(entry):
            self.mesh.wait_until_answers(entry, limit_s=ANSWER_S)
            for earlier in self.marks:
                self.mesh.read(entry, earlier)
            self.mesh.write(entry, mark)

        self.each(step, use)
        self.marks.append(mark)

    def restart(self, entry):
        for app in self.mesh.programs[entry].apps:
            before = self.mesh.replicas(app)
            run(self.mesh.node, "apps", "restart", app)
            assert before.keys().isdisjoint(self.mesh.replicas(app))

    def has_left(self, entry, node):
        for app in self.mesh.programs[entry].apps:
            wait_until(f"{app} leaves {node.name}", lambda app=app: node.name not in self.mesh.replicas(app).values())

    def is_still_safe(self, entry):
        assert password_of(entry, self.mesh.node) == self.mesh.programs[entry].password
        self.mesh.check_safe(entry)

    def add_domain(self, entry):
        if self.mesh.node.client.get(f"/v1/apps/{entry}")["urls"]:
            self.mesh.add_domain(entry)

    def run(self):
        mesh, first = self.mesh, self.mesh.node
        self.each("installing it", mesh.install)
        self.each("checking that it is safe", mesh.check_safe)
        self.check("after the installation")

        self.each("restarting it", self.restart)
        self.check("after a restart")

        mesh.cut_power()
        mesh.power_on()
        self.check("after a power cut")

        mesh.add_nodes(2)
        run(first, "nodes", "drain", first.name, "--wait")
        self.each("moving it", lambda entry: self.has_left(entry, first))
        self.check("after a drain")

        mesh.restore(mesh.back_up(), count=1)
        self.check("after a restore")

        self.each("adding a domain", self.add_domain)
        self.each("checking that it is safe at its domain", self.is_still_safe)


@pytest.fixture(scope="module")
def failures(request):
    if why := missing(ENTRIES):
        pytest.skip(why)
    selected = [item.callspec.params["entry"] for item in request.session.items if item.path == request.path]
    with scratch() as folder:
        command = install_wheel(folder)
        user = ("setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups")
        if subprocess.run([*user, sys.executable, "-I", "-c", "import trio"]).returncode:
            pytest.skip("needs a Python and a checkout that other users can read")
        with reference_mesh(folder, (), nodes=1, command=command, uid=UID, environment=PATIENT) as mesh:
            trial = Trial(mesh, selected)
            try:
                trial.run()
            except AssertionError as error:
                error.add_note("\n".join(f"{entry} had failed {why}" for entry, why in trial.failures.items()))
                raise
    return trial.failures


@pytest.mark.parametrize("entry", ENTRIES)
def test_an_entry_is_safe_and_keeps_its_data(failures, entry):
    if entry in failures:
        pytest.fail(f"{entry} failed {failures[entry]}", pytrace=False)
