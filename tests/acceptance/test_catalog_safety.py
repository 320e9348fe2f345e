"""Real programs get their fixes by an update from the last release, and keep strangers and former users out."""

import json
import subprocess
from dataclasses import replace

import pytest

from bench.meshes import scratch
from daemon.apps.catalog.shipped import FOLDER
from tests.e2e.catalog import ihatemoney, node_red, synapse, valkey
from tests.e2e.cluster import wait_until
from tests.e2e.reference import PATIENT, missing, reference_mesh
from tests.e2e.reference.commands import run
from tests.old_versions import LAST_RELEASE, ROOT

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(1500)]

NEW_PASSWORD = "An0ther-passw0rd"
DASHBOARD = {"@flowfuse/node-red-dashboard": "1.31.0"}


@pytest.fixture(scope="module")
def shared_mesh():
    if why := missing(()):
        pytest.skip(why)
    with scratch() as folder, reference_mesh(folder, (), nodes=1, environment=PATIENT) as made:
        yield made


@pytest.fixture
def mesh(shared_mesh):
    yield shared_mesh
    while shared_mesh.programs:
        run(shared_mesh.node, "projects", "rm", shared_mesh.programs.popitem()[0], "--yes")


def install_released(mesh, entry, folder):
    """Install an entry as the last release had it."""
    tree = f"{LAST_RELEASE}:{FOLDER.relative_to(ROOT) / entry}"
    packed = subprocess.run(["git", "archive", tree], cwd=ROOT, capture_output=True)
    if packed.returncode:
        pytest.skip(f"needs the project's history: {packed.stderr.decode()}")
    subprocess.run(["tar", "x", "-C", folder], input=packed.stdout, check=True)
    mesh.install(entry, "--from", folder)


def update(mesh, entry):
    """Update to the catalog's entry, check the data, and return the command's output."""
    done = run(mesh.node, "catalog", "update", entry, "--entry", entry, "--yes")
    mesh.read(entry, "installed")
    mesh.write(entry, "updated")
    return done.out + done.err


def reset_password(mesh, entry):
    run(mesh.node, "secrets", "set", "--app", entry, f"ADMIN_PASSWORD={NEW_PASSWORD}")
    run(mesh.node, "apps", "restart", entry)
    mesh.programs[entry] = replace(mesh.programs[entry], password=NEW_PASSWORD)


@pytest.mark.parametrize("entry", ["actual", "copyparty", "jupyterlab", "mongodb", "mysql", "node-red"])
def test_an_updated_program_is_safe_and_has_its_data(mesh, entry, tmp_path):
    install_released(mesh, entry, tmp_path)
    shown = update(mesh, entry)
    mesh.check_safe(entry)
    assert ("do not publish its port" in shown) == (entry in ("mongodb", "mysql"))


def test_valkey_keeps_the_keys_that_a_transaction_had_restored(mesh, tmp_path):
    copy = "for _, key in ipairs({'a', 'b'}) do redis.call('RESTORE', key, 0, redis.call('DUMP', 'mark:installed')) end"
    install_released(mesh, "valkey", tmp_path)
    with mesh.login("valkey") as login:
        valkey.replies(login, ("AUTH", login.password), ("EVAL", copy, "0"))
    update(mesh, "valkey")
    mesh.check_safe("valkey")
    with mesh.login("valkey") as login:
        assert valkey.replies(login, ("AUTH", login.password), ("GET", "b")) == ["+OK", "installed"]


def test_gitea_drops_its_cache_and_only_a_new_password_ends_its_sign_ins(mesh, tmp_path):
    install_released(mesh, "gitea", tmp_path)
    with mesh.login("gitea") as login, login.http() as browser, login.http() as remembered, login.http() as script:
        form = {"user_name": login.user, "password": login.password}
        browser.post("/user/login", data=form)
        remembered.post("/user/login", data=form | {"remember": "on"})
        wanted = {"name": "script", "scopes": ["all"]}
        token = browser.post(f"/api/v1/users/{login.user}/tokens", json=wanted, auth=(login.user, login.password))
        script.headers["Authorization"] = f"token {token.raise_for_status().json()['sha1']}"

        def signed_in():
            remembered.cookies.delete("i_like_gitea")  # the session, which the other cookie renews
            pages = (each.get("/user/settings", follow_redirects=True) for each in (browser, remembered))
            return [*(page.url.path == "/user/settings" for page in pages), script.get("/api/v1/user").is_success]

        shown = update(mesh, "gitea")
        assert "gitea-cache is no longer in the entry, and is stopped" in shown
        assert "do not allow sign-up or anonymous viewing" in shown
        assert not mesh.replicas("gitea-cache")
        mesh.check_safe("gitea")
        assert signed_in() == [True, True, True]

        reset_password(mesh, "gitea")
        assert signed_in() == [False, False, False]
    mesh.read("gitea", "updated")


def test_only_a_new_password_signs_out_the_devices_of_synapse(mesh, tmp_path):
    install_released(mesh, "synapse", tmp_path)
    with mesh.login("synapse") as login, login.http() as phone:
        device = synapse.sign_in(phone, login.user, login.password).raise_for_status().json()
        phone.headers["Authorization"] = f"Bearer {device['access_token']}"
        update(mesh, "synapse")
        mesh.check_safe("synapse")
        assert phone.get(f"{synapse.API}/account/whoami").status_code == 200

        reset_password(mesh, "synapse")
        assert phone.get(f"{synapse.API}/account/whoami").status_code == 401  # before anyone has signed in
        assert synapse.sign_in(phone, login.user, login.password).status_code == 403
    with mesh.login("synapse") as login, synapse.session(login) as (http, _):
        assert http.get(f"{synapse.API}/devices/{device['device_id']}").status_code == 404
    mesh.read("synapse", "updated")


def test_only_a_new_password_signs_out_the_administrator_of_i_hate_money(mesh):
    mesh.install("ihatemoney")
    with mesh.login("ihatemoney") as login, ihatemoney.session(login, login.password) as browser:
        run(mesh.node, "apps", "restart", "ihatemoney")
        assert browser.get("/dashboard").status_code == 200
        reset_password(mesh, "ihatemoney")
        assert browser.get("/dashboard").headers["location"].startswith("/admin")
    mesh.read("ihatemoney", "installed")


def test_the_data_channel_of_a_node_red_dashboard_needs_the_password(mesh, tmp_path):
    folder = tmp_path / "entry"  # the editor cannot install the add-on, because only a build reaches the mirror
    run(mesh.node, "catalog", "show", "node-red", "--export", folder)
    package = json.loads((folder / "package.json").read_text())
    package["dependencies"] |= DASHBOARD
    (folder / "package.json").write_text(json.dumps(package))
    (folder / "package-lock.json").unlink()
    mesh.install("panel", "--from", folder)
    configs = [
        {"id": "base", "type": "ui-base", "path": "/dashboard"},
        {"id": "theme", "type": "ui-theme", "colors": {}, "sizes": {}},
        {"id": "page", "type": "ui-page", "ui": "base", "path": "/home", "theme": "theme", "layout": "grid"},
        {"id": "group", "type": "ui-group", "page": "page"},
    ]
    flow = {"label": "switches", "nodes": [{"id": "text", "type": "ui-text", "group": "group"}], "configs": configs}
    polling, upgrade = (f"/dashboard/socket.io/?EIO=4&transport={each}" for each in ("polling", "websocket"))
    with mesh.login("panel") as login:
        with node_red.editor(login) as http:
            http.post("/flow", json=flow).raise_for_status()
        with login.http(auth=(login.user, login.password)) as owner:
            wait_until("the owner gets a session", lambda: '"sid"' in owner.get(polling).text)
            assert owner.get(upgrade, headers=node_red.WEBSOCKET).status_code == 101
        for auth in (None, (login.user, "wrong")):
            with login.http(auth=auth) as stranger:
                assert stranger.get(polling).status_code == 401
                assert stranger.get(upgrade, headers=node_red.WEBSOCKET).status_code == 401
