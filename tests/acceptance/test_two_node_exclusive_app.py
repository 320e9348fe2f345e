"""An exclusive app on the second node of two has stopped before the main node replaces it."""

import signal

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import wait_until
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.partitions import WITNESS, agree, holder, least_copies, lives, overlaps

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing, pytest.mark.deadline(400)]


def test_an_exclusive_app_never_runs_on_both_sides_of_a_partition():
    if lacking := missing():
        pytest.skip(lacking)
    with scratch() as folder, network_cluster(folder) as mesh:
        main, second = mesh.add(), mesh.add()
        mesh.settle()
        main.signal_daemon(signal.SIGTERM)
        wait_until("n1 has stopped", lambda: main.pid is None)
        done = second.run("deploy", "--manifest", str(WITNESS))
        assert done.status == 0, done.err
        assert main.up().status == 0
        wait_until("n1 is the main node again", lambda: mesh.leader() is main and agree(mesh.nodes))
        wait_until("n1 has the source", lambda: least_copies(mesh.nodes) == 2, 20)
        assert holder(mesh, main) is second
        mesh.cut([main], [second])
        wait_until("n1 runs it", lambda: holder(mesh, main) is main and main.status()["apps"]["healthy"], 90)
        mesh.heal()
        wait_until("both agree", lambda: agree(mesh.nodes))
        assert len(found := lives(main)) > 1 and not overlaps(found)
