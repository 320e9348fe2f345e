"""`deploy --provider` on a real node, against the doubles of Vercel and Netlify."""

from __future__ import annotations

import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Daemon, cluster
from tests.providers.double import Double, Response, cloud
from tests.providers.netlify import NetlifyDouble
from tests.providers.site_server import fetch
from tests.providers.vercel import VercelDouble

PROVIDERS = ("vercel", "netlify")
CREATE = {"vercel": "POST /v11/projects", "netlify": "POST /api/v1/first/sites"}
UPLOAD = {"vercel": "POST /v2/files", "netlify": "PUT /api/v1/deploys"}


@pytest.fixture(scope="module")
def world() -> Iterator[tuple[Daemon, dict[str, Double]]]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh, cloud(folder, run_nodes=False) as made:
            doubles = {double.provider: double for double in (made.add(VercelDouble), made.add(NetlifyDouble))}
            node = mesh.add()
            node.environment |= made.environment() | {"FREECLOUD_VAULT_PASSPHRASE": "a long enough passphrase"}
            for name, double in doubles.items():
                done = node.run("auth", "login", "--provider", name, "--token", "-", stdin=double.token)
                assert done.status == 0, done.err
            yield node, doubles
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def write(folder: Path, files: dict[str, str]) -> str:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return str(folder)


def publish(node: Daemon, folder: str, provider: str, *flags: str) -> str:
    done = node.run("deploy", folder, "--provider", provider, "--json", *flags)
    assert done.status == 0, done.err
    last = json.loads(done.out.splitlines()[-1])
    assert last["outcome"] == "healthy"
    return last["urls"][0]


def test_a_site_is_published_updated_listed_and_removed_at_both_providers(world, tmp_path: Path) -> None:
    node, doubles = world
    private = {".env": "KEY=private", "ignored.txt": "private", "prod.env": "private", ".gitignore": "ignored.txt"}
    manifest = "name: shop\nruntime: static\nspa: true\nreplicas: 2 # private\n"
    folder = write(tmp_path, {"app.yaml": manifest, "index.html": "home", "app.js": "one", **private})
    (tmp_path / "settings.txt").symlink_to(".env")
    urls = {name: publish(node, folder, name) for name in PROVIDERS}
    write(tmp_path, {"app.js": "two"})
    for name, double in doubles.items():
        assert [fetch(double.cloud, urls[name] + path) for path in ("/", "/cart/7")] == [(200, "home")] * 2
        assert not any(b"private" in content or b"ignored" in content for content in double.uploaded)
        double.uploaded.clear()
        done = node.run("deploy", folder, "--provider", name)
        assert (done.status, done.out.split()[-1], double.uploaded) == (0, urls[name], [b"two"]), done.err
        assert "no effect" in done.err and ("credits" in done.err) == (name == "netlify")
        assert fetch(double.cloud, f"{urls[name]}/app.js") == (200, "two")
        assert "is live" in done.out and "visitors" not in done.err
    (site,) = doubles["netlify"].sites.values()
    site.server.login = Response(401, b"Sign in")
    done = node.run("deploy", folder, "--provider", "netlify")
    assert (done.status, "is live" in done.out, "Project visibility" in done.err) == (0, False, True), done.err
    listed = node.client.get("/v1/apps")
    assert (listed["apps"], {site["provider"]: site["url"] for site in listed["sites"]}) == ([], urls)
    assert all(url in node.run("apps", "list").out for url in urls.values())
    refused = node.run("apps", "remove", "shop")
    assert refused.status != 0 and "apps remove shop --provider vercel" in refused.err
    assert urls["vercel"] in node.run("apps", "remove", "shop", "--provider", "vercel", "--dry-run").out
    assert node.run("apps", "remove", "shop", "--provider", "netlify", "--confirm").status == 4
    for name, double in doubles.items():
        assert len(double.resources()) == 1
        assert node.run("apps", "remove", "shop", "--provider", name, "--json").json["deleted"]
        assert double.resources() == []
    assert node.client.get("/v1/sites") == {"sites": []}


@pytest.mark.nightly
@pytest.mark.parametrize("provider", PROVIDERS)
@pytest.mark.parametrize(("step", "then"), [(CREATE, "deploy"), (CREATE, "remove"), (UPLOAD, "deploy")])
def test_a_killed_deploy_can_be_repeated_or_removed(world, tmp_path: Path, provider, step, then) -> None:
    node, double = world[0], world[1][provider]
    folder = write(tmp_path / "killed", {"index.html": str(tmp_path)})
    held = double.hold(step[provider])
    with node.begin("deploy", folder, "--provider", provider) as process:
        held.wait()
        process.kill()
    double.clear_faults()
    made = double.resources()
    assert len(made) == 1
    assert [site["state"] for site in node.run("apps", "show", "killed", "--json").json["sites"]] == ["incomplete"]
    if then == "deploy":
        assert fetch(double.cloud, publish(node, folder, provider)) == (200, str(tmp_path))
        assert double.resources() == made
    assert node.run("apps", "remove", "killed", "--provider", provider).status == 0
    assert double.resources() == []


@pytest.mark.nightly
def test_an_app_in_the_mesh_and_its_site_are_removed_separately(world, tmp_path: Path) -> None:
    node, double = world[0], world[1]["vercel"]
    folder = write(tmp_path / "both", {"index.html": "home"})
    assert node.run("deploy", folder).status == 0
    url = publish(node, folder, "vercel")
    assert url in node.run("apps", "show", "both").out
    assert "stays online" in node.run("apps", "remove", "both").err
    assert fetch(double.cloud, url) == (200, "home")
    for verb in (["why"], ["runs"], ["restart"], ["rollback"], ["scale", "--replicas", "2"]):
        assert "static site at vercel" in node.run("apps", *verb, "both").err, verb
    other = node.run("deploy", write(tmp_path / "other/both", {"index.html": "other"}), "--provider", "vercel")
    assert "another project" in other.err
    assert node.run("apps", "remove", "both", "--provider", "vercel").status == 0


def test_a_site_is_detected_anew_at_each_deploy(world, tmp_path: Path) -> None:
    node, double = world[0], world[1]["vercel"]
    blueprint = "services: [{type: web, runtime: static, staticPublishPath: out}]"
    files = {"index.html": "top", "out/index.html": "published", "render.yaml": blueprint}
    earlier = write(tmp_path / "earlier", files | {"old.yaml": "name: earlier\nruntime: static"})
    publish(node, f"{earlier}/old.yaml", "vercel")
    for flags in (["--name", "earlier"], []):
        assert fetch(double.cloud, publish(node, earlier, "vercel", *flags)) == (200, "published")
    assert node.run("apps", "remove", "earlier", "--provider", "vercel").status == 0


@pytest.mark.nightly
def test_only_the_meshs_own_site_is_changed(world, tmp_path: Path) -> None:
    node, double = world[0], world[1]["netlify"]
    folder, double.names_taken = write(tmp_path / "own", {"index.html": "first"}), 1
    url = publish(node, folder, "netlify")
    (own,) = double.sites.values()
    namesake, own.name = double.add_site(own.name), "renamed"
    assert publish(node, write(tmp_path / "own", {"index.html": "second"}), "netlify") == url
    teams, double.teams = double.teams, [{"id": "other", "slug": "other", "name": "Other"}]
    assert node.run("apps", "remove", "own", "--provider", "netlify").status != 0
    double.teams = teams
    double.sites.pop(own.id).server.close()
    assert fetch(double.cloud, publish(node, folder, "netlify")) == (200, "second")
    assert node.run("apps", "remove", "own", "--provider", "netlify").status == 0
    assert (list(double.sites.values()), namesake.files) == ([namesake], {})
    double.sites.clear()


@pytest.mark.nightly
def test_a_build_runs_in_a_copy_without_the_users_tokens(world, tmp_path: Path) -> None:
    node, double = world[0], world[1]["vercel"]
    script = (
        'mkdir dist; echo "$TITLE $KEY ${FREECLOUD_VAULT_PASSPHRASE:-none}" | tee dist/index.html; ln -s ../a dist/a'
    )
    manifest = "name: built\nruntime: static\nroot: dist\nbuild: sh build.sh\nenv: {TITLE: hi}\nsecrets: [KEY]\n"
    files = {"app.yaml": manifest, "build.sh": script, "a": "source", ".gitignore": "dist", "dist/index.html": "old"}
    folder = write(tmp_path, files | {"values": "KEY=key-for-the-build"})
    assert "the build needs KEY" in node.run("deploy", folder, "--provider", "vercel").err
    flags = ("--env-file", f"{folder}/values")
    assert "on this machine" in node.run("deploy", folder, "--provider", "vercel", "--plan", *flags).out
    assert double.resources() == []
    done = node.run("deploy", folder, "--provider", "vercel", *flags)
    url = done.out.split()[-1]
    assert "hi **** none" in done.err
    assert [fetch(double.cloud, url), fetch(double.cloud, f"{url}/a")[0]] == [(200, "hi key-for-the-build none\n"), 404]
    write(tmp_path, {"build.sh": "echo broken; exit 3"})
    os.utime(tmp_path / "dist/index.html", (0, 0))
    failed = node.run("deploy", folder, "--provider", "vercel", *flags)
    assert failed.status == 1 and "broken" in failed.err and "status 3" in failed.err
    (tmp_path / "dist/a").symlink_to("../a")
    assert "may be out of date" in node.run("deploy", folder, "--provider", "vercel", "--no-build").err
    assert [fetch(double.cloud, url), fetch(double.cloud, f"{url}/a")[0]] == [(200, "old"), 404]
    assert not node.run("apps", "remove", "built", "--provider", "vercel", "--forget", "--json").json["deleted"]
    (project,) = double.projects.values()
    double.projects.pop(project.id).server.close()


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("files", "flags", "cause"),
    [
        ({"app.yaml": "name: a\ncommand: python app.py"}, ["--provider", "vercel"], "only static sites"),
        ({"app.yaml": "name: a\nruntime: static\nspa: 7"}, ["--provider", "vercel"], "app.yaml:3:6"),
        ({"app.yaml": "name: a\nruntime: static\nroot: dist"}, ["--provider", "vercel"], "no files to publish"),
        ({"index.html": "", "a#b": ""}, ["--provider", "netlify"], "does not allow #"),
        ({"index.html": ""}, ["--provider", "render"], "nodes add --provider render"),
        ({"index.html": ""}, ["--no-build"], "needs --provider"),
    ],
)
def test_a_mistake_is_named_before_the_provider_is_contacted(world, tmp_path: Path, files, flags, cause) -> None:
    node, doubles = world
    before = [len(double.requests) for double in doubles.values()]
    done = node.run("deploy", write(tmp_path, files), *flags)
    assert done.status == 2 and cause in done.err, done.err
    assert [len(double.requests) for double in doubles.values()] == before
