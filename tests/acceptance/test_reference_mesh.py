"""The reference mesh keeps its data when all nodes lose power, and in a restored mesh."""

import pytest

from bench.meshes import scratch
from tests.e2e.leftovers import processes_of
from tests.e2e.reference import PATIENT, PROGRAMS, missing, reference_mesh
from tests.e2e.reference.commands import run

ONLY = ("radicale", "django", "compose")

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(1800)]


def test_the_programs_survive_a_power_cut_and_a_restore():
    if why := missing(ONLY):
        pytest.skip(why)
    with scratch() as folder, reference_mesh(folder, only=ONLY, environment=PATIENT) as mesh:
        first, second, third = mesh.cluster.nodes
        with mesh.login("radicale") as login:
            assert login.url.startswith("https://radicale.example.com")
        for name in ONLY:
            mesh.check_safe(name)
        mesh.write_all("before", via=second)
        with pytest.raises(AssertionError, match=r"(?s)^radicale: .*\ndjango: .*\ncompose: "):
            mesh.read_all("unwritten")

        mesh.cut_power()
        assert processes_of(mesh.cluster.folder) == {}
        mesh.power_on()
        mesh.wait_until_all_answer(via=third)
        mesh.read_all("before", via=third)
        mesh.write_all("after", via=third)

        mesh.restore(mesh.back_up(), count=1)
        assert first.pid is None
        mesh.wait_until_all_answer()
        mesh.read_all("before")
        mesh.read_all("after")


@pytest.mark.soak
@pytest.mark.deadline(3600)
def test_all_programs_are_restored_from_an_incremental_backup():
    if why := missing(PROGRAMS):
        pytest.skip(why)
    with scratch() as folder, reference_mesh(folder, environment=PATIENT) as mesh:
        run(mesh.node, "backup", "schedule", "set", mesh.backups, "--cron", "0 3 29 2 *", "--incremental")
        mesh.write_all("before")
        mesh.back_up()
        mesh.write_all("after")
        assert mesh.back_up().suffix == ".fcsnapshot"
        print(run(mesh.node, "backup", "list", mesh.backups).out)

        mesh.restore(mesh.backups)
        mesh.wait_until_all_answer()
        mesh.read_all("before")
        mesh.read_all("after")
