"""A private repository on conda-forge's Gitea, whose own webhook makes a push go live."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import contextmanager, suppress

import httpx
import pytest

from bench.etcd import free_port
from bench.meshes import scratch
from tests.acceptance.test_git_deploys import branch, handled, ok, serves
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.containers import CACHE
from tests.e2e.git_server import Repository

GITEA = CACHE / "gitea" / "bin" / "gitea"
pytestmark = [pytest.mark.nightly, pytest.mark.skipif(not GITEA.exists(), reason="tests/system-packages.sh nightly")]

USER, PASSWORD, NOBODY = "tester", "only-for-this-test", 65534
SETTINGS = """\
RUN_MODE = prod
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[webhook]
ALLOWED_HOST_LIST = loopback
[cron.update_checker]
ENABLED = false
"""


@contextmanager
def gitea(folder, port):
    """Yield a client of Gitea's API. Gitea refuses to run as root."""
    folder.mkdir()
    shutil.copy(GITEA, folder / "gitea")
    (folder / "app.ini").write_text(SETTINGS.format(port=port))
    options = {"cwd": folder, "env": {"PATH": os.defpath, "HOME": str(folder), "USER": "git"}}
    if os.getuid() == 0:
        for path in (folder, folder / "app.ini"):
            os.chown(path, NOBODY, NOBODY)
        options |= {"user": NOBODY, "group": NOBODY}
    command = [folder / "gitea", "--work-path", folder, "--config", folder / "app.ini"]
    account = ["--username", USER, "--password", PASSWORD, "--email", "tester@example.com", "--admin"]
    for words in (["migrate"], ["admin", "user", "create", *account]):
        done = subprocess.run([*command, *words], capture_output=True, text=True, **options)
        assert done.returncode == 0, done.stdout + done.stderr
    with (
        subprocess.Popen([*command, "web"], stdout=subprocess.DEVNULL, **options) as process,
        httpx.Client(base_url=f"http://127.0.0.1:{port}/api/v1", auth=(USER, PASSWORD), trust_env=False) as client,
    ):

        def answers():
            with suppress(httpx.TransportError):
                return client.get("/version").is_success

        try:
            wait_until("Gitea answers", answers)
            yield client
        finally:
            process.kill()


def test_a_push_to_gitea_goes_live_by_its_webhook():
    host = f"127.0.0.1:{free_port()}"
    with scratch() as folder, cluster(folder) as mesh, gitea(folder / "gitea", host.partition(":")[2]) as api:
        mesh.start(3, "--local-git-hosts", host)
        node = next(each for each in mesh.nodes if each is not mesh.leader())
        api.post("/user/repos", json={"name": "shop", "private": True}).raise_for_status()
        token = api.post(f"/users/{USER}/tokens", json={"name": "mesh", "scopes": ["read:repository"]}).json()["sha1"]
        repository = Repository(folder / "shop", f"http://{host}/{USER}/shop.git")
        repository.git("remote", "add", "origin", repository.url.replace("://", f"://{USER}:{PASSWORD}@"))
        repository.commit({"index.html": "one"})
        repository.git("push", "-q", "origin", "main")

        ok(node, "git", "login", f"http://{host}", stdin=token)
        ok(node, "deploy", repository.url, "--follow", "--every", "1d")
        serves(node, "shop", "one")
        config = branch(node, "shop")["webhook"] | {"content_type": "json"}
        hook = {"type": "gitea", "active": True, "events": ["push"], "config": config}
        api.post(f"/repos/{USER}/shop/hooks", json=hook).raise_for_status()
        commit = repository.commit({"index.html": "two"})
        repository.git("push", "-q", "origin", "main")
        handled(node, "shop", commit, "deployed")
        serves(node, "shop", "two")
        assert branch(node, "shop")["last_webhook_at"] is not None
