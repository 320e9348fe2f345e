"""Domains during a deploy: two apps that want the same one, and an app that answers only under its own."""

import io
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import asgiref
import django
import pytest
import sqlparse

from daemon.apps.source.pack import pack
from mesh.errors import FreecloudError
from tests.acceptance.test_domains import deploy, get, owners
from tests.e2e import own_url
from tests.e2e.cluster import wait_until

DJANGO_APP = """
import os
from wsgiref.simple_server import make_server
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=[os.environ["SITE"]],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    USE_I18N=False,
)
urlpatterns = [path("", lambda request: HttpResponse(request.get_host()))]
make_server("127.0.0.1", int(os.environ["PORT"]), get_wsgi_application()).serve_forever()
"""


def test_only_one_of_several_simultaneous_deploys_gets_a_new_domain(mesh, tmp_path):
    names = ["one.example.com", "two.example.com"]

    def attempt(node, bundle, domains) -> str:
        manifest = f"name: on-{node.name}\ncommand: python3 -m http.server $PORT\ndomains: {domains}"
        try:
            return str(list(node.client.lines("POST", "/v1/apps", body={"manifest": manifest, "bundle": bundle}))[-1])
        except FreecloudError as error:
            return error.what

    (tmp_path / "index.html").write_text("hello")
    pack(tmp_path, packed := io.BytesIO(), warn=print)
    source = packed.getvalue()
    bundles = [node.client.send_file("POST", "/v1/bundles", io.BytesIO(source))["bundle"] for node in mesh.nodes]
    with ThreadPoolExecutor(3) as pool:
        outcomes = list(pool.map(attempt, mesh.nodes, bundles, [names, names[::-1], names]))
    mesh.wait_applied()
    apps = [app["name"] for app in mesh.nodes[0].client.get("/v1/apps")["apps"] if app["name"].startswith("on-")]
    assert len(apps) == 1, outcomes
    assert sum(f"belongs to app {apps[0]}" in outcome for outcome in outcomes) == 2, outcomes
    assert [owners(mesh.nodes[0])[name] for name in names] == apps * 2


@pytest.mark.nightly
def test_django_is_healthy_when_it_allows_only_a_domain_that_was_added_by_command(node):
    source = node.home.parent / "source-tasks"
    unused = shutil.ignore_patterns("__pycache__", "LC_MESSAGES", "contrib")
    for package in (django, asgiref, sqlparse):
        shutil.copytree(Path(package.__file__).parent, source / package.__name__, ignore=unused)
    (source / "tasks.py").write_text(DJANGO_APP)
    done = deploy(node, "tasks", "health: {path: /}\nenv: {SITE: tasks.localhost}", "python3 tasks.py")
    assert done.status == 0, done.err
    for name in ("other.example.com", "tasks.example.com"):
        assert node.run("domains", "add", name, "--app", "tasks").status == 0
    done = node.run("apps", "set", "tasks", "env.SITE=tasks.example.com")
    assert done.status == 0, done.err
    wait_until("Django answers under its domain", lambda: get(node, "tasks.example.com")[0] == 200)
    wait_until("Django refuses other hosts", lambda: get(node, "tasks.localhost")[0] == 400)


def test_an_app_gets_its_url_and_restarts_when_a_domain_changes_it(mesh, node, tmp_path):
    own_url.deploy(node, tmp_path, "wiki")
    (place,) = (each["node"] for each in node.client.get("/v1/apps/wiki")["placed"])
    home = next(each for each in mesh.nodes if each.name == place)
    port = home.addresses["ingress"].rpartition(":")[2]
    own_url.wait_for_url(home, "wiki", f"http://wiki.localhost:{port}")

    added = node.run("domains", "add", "wiki.example.com", "--app", "wiki")
    assert "wiki restarts, to get its new URL in PUBLIC_URL" in added.err
    wait_until("the app has its domain", lambda: node.get("wiki")[2].startswith(b"http://wiki.example.com:"))
    assert own_url.url_events(home, "wiki") == [f"http://wiki.example.com:{port}"]
