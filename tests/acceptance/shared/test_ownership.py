"""One app does not take another's secrets or data, unless the owner asks for that."""

from __future__ import annotations

import shutil

import pytest

import freecloud
from daemon.apps.source.identity import identity_of
from mesh.errors import ConflictError
from tests.e2e.cluster import wait_until

SERVER = """\
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"PROJECT {os.environ.get('KEY')}".encode())

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def project(folder, app, more=""):
    folder.mkdir(exist_ok=True)
    (folder / "server.py").write_text(SERVER.replace("PROJECT", folder.name))
    (folder / "app.yaml").write_text(f"name: {app}\ncommand: exec python3 server.py\n{more}")
    (folder / ".env").write_text(f"KEY=of-{folder.name}\n")
    return folder


def run(node, *words, status=0):
    done = node.run(*map(str, words))
    assert done.status == status, done.out + done.err
    return " ".join((done.out + done.err).split())


def wait_for_page(node, app, text):
    wait_until(f"{app} answers {text}", lambda: node.get(app)[2] == text.encode())


def test_another_project_gets_an_app_only_by_naming_it(node, tmp_path):
    shop, blog = (project(tmp_path / name, "owned", "database: true\n") for name in ("shop", "blog"))
    run(node, "deploy", shop, "--env-file", shop / ".env")
    for flags in ((), ("--plan",), ("--env-file", blog / ".env")):
        said = run(node, "deploy", blog, *flags, status=1)
        assert "an app named owned already exists" in said and "`--name owned`" in said
    body = {"manifest": (blog / "app.yaml").read_text(), "bundle": "0" * 64, "identity": identity_of(blog, blog)}
    with pytest.raises(ConflictError) as refused:
        list(node.client.lines("POST", "/v1/apps", body=body))
    assert refused.value.stable_code == "app.other-project"

    with freecloud.connect(home=node.home) as cloud, pytest.raises(freecloud.ConflictError, match="another project"):
        cloud.apps.deploy(blog, secrets={"KEY": "of-sdk"})

    run(node, "apps", "set", "owned", "env.MODE=live")
    run(node, "deploy", blog, status=1)
    moved = shop.rename(tmp_path / "moved")
    (moved / "server.py").write_text(SERVER.replace("PROJECT", "edited"))
    run(node, "deploy", moved)
    wait_for_page(node, "owned", "edited of-shop")
    run(node, "deploy", shutil.copytree(moved, tmp_path / "ci"), "--plan")

    run(node, "db", "query", "CREATE TABLE app_owned.orders (id int primary key)")
    run(node, "apps", "remove", "owned", "--yes")
    assert "a removed app named owned still has its data" in run(node, "deploy", blog, status=1)
    run(node, "deploy", blog, "--name", "owned")
    run(node, "deploy", blog, "--plan")
    run(node, "deploy", moved, status=1)


@pytest.mark.nightly
def test_a_copy_gets_the_bucket_of_the_original_only_when_asked(node, tmp_path):
    store = project(tmp_path / "store", "store", "bucket: store-media\n")
    run(node, "deploy", store)
    for flags in ((), ("--plan",)):
        said = run(node, "deploy", store, "--name", "trial", *flags, status=4)
        assert "trial cannot use the bucket store-media" in said and "it is used by store" in said
    assert [key["app"] for key in node.client.get("/v1/s3/keys")["keys"]] == ["store"]
    project(store, "store", "bucket: store-media\nshares_data_with: [store]\n")
    for flags in (("--plan",), ()):
        said = run(node, "deploy", store, "--name", "trial", *flags)
        assert "trial shares the bucket store-media with store" in said
