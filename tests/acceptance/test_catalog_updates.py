"""Real programs are updated from an older version to the catalog's, and rolled back with their data."""

import pytest

from bench.meshes import scratch
from tests.e2e.reference import PATIENT, missing, reference_mesh
from tests.e2e.reference.commands import run
from tests.e2e.reference.programs import export_older, installed, password_of

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(1200)]


@pytest.fixture(scope="module")
def mesh():
    if why := missing(()):
        pytest.skip(why)
    with scratch() as folder, reference_mesh(folder, (), nodes=1, environment=PATIENT) as made:
        yield made


def install_older(mesh, entry, folder):
    """Install an entry with an older version pinned, and return the catalog's version."""
    current = export_older(mesh.node, entry, folder)
    mesh.install(entry, "--from", folder, "--set", "ADMIN_USER=ada")
    return current


def update(mesh, entry):
    """Update to the catalog's entry, check that the login stays, and return the command's messages."""
    done = run(mesh.node, "catalog", "update", entry, "--entry", entry, "--yes")
    assert installed(entry, mesh.node) == mesh.programs[entry]
    assert mesh.programs[entry].user == "ada"
    return done.err


def gitea_version(mesh):
    with mesh.login("gitea") as login, login.http(auth=(login.user, login.password)) as http:
        return http.get("/api/v1/version").raise_for_status().json()["version"]


def gitea_repositories(mesh, name):
    """Return the names of the repositories that Gitea's database lists."""
    with mesh.login(name) as login, login.http(auth=(login.user, login.password)) as http:
        return {each["name"] for each in http.get("/api/v1/user/repos").raise_for_status().json()}


def test_radicale_keeps_its_events(mesh, tmp_path):
    def version():
        return run(mesh.node, "apps", "exec", "radicale", "--", "radicale", "--version").out.strip()

    current = install_older(mesh, "radicale", tmp_path / "entry")
    assert version() == "3.8.3"
    mesh.write("radicale", "before")

    assert f"Radicale 3.8.3 -> {current}" in update(mesh, "radicale")
    assert version() == current
    mesh.read("radicale", "before")
    mesh.write("radicale", "after")
    mesh.check_safe("radicale")


def test_gitea_keeps_its_repositories_and_a_rollback_returns_its_code_volume_and_database(mesh, tmp_path):
    current = install_older(mesh, "gitea", tmp_path / "entry")
    assert gitea_version(mesh) == "1.25.4"
    mesh.install("second", "gitea")
    assert password_of("second", mesh.node) != password_of("gitea", mesh.node)
    mesh.write("gitea", "before")

    shown = update(mesh, "gitea")
    assert f"Gitea 1.25.4 -> {current}" in shown
    assert "saved first: the volume gitea/data, the PostgreSQL database gitea" in shown
    assert gitea_version(mesh) == current
    mesh.read("gitea", "before")
    mesh.write("gitea", "after")
    mesh.write("second", "other")

    run(mesh.node, "projects", "rollback", "gitea", "--yes")
    assert gitea_version(mesh) == mesh.node.client.get("/v1/installations/gitea")["version"] == "1.25.4"
    assert gitea_repositories(mesh, "gitea") == {"mark-installed", "mark-before"}
    mesh.read("gitea", "before")
    mesh.write("gitea", "after")  # Gitea refuses a name whose files are still in the volume
    mesh.read("gitea", "after")

    assert gitea_repositories(mesh, "second") == {"mark-installed", "mark-other"}
    mesh.read("second", "other")
