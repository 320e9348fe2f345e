"""`freecloud deploy` with an image, an archive, a Dockerfile or a compose file, on a node that runs the containers."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.acceptance.test_first_deploy import CONFLICT, run_in
from tests.e2e import images, registry
from tests.e2e.cluster import Daemon, cluster, freecloud
from tests.unit.apps.source.test_pack import write

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.skipif(bool(why := images.missing() or registry.missing()), reason=why or ""),
]

DOCKERFILE = """\
FROM scratch AS web
ARG PAGE=page.txt
COPY busybox /busybox
COPY $PAGE /www/index.html
EXPOSE 8000
STOPSIGNAL SIGKILL
CMD ["/busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]

FROM web AS last
COPY last.txt /www/index.html
"""


@pytest.fixture(scope="module")
def hub(tmp_path_factory: pytest.TempPathFactory) -> Iterator[registry.Registry]:
    with registry.registry(tmp_path_factory.mktemp("registry"), password=False) as made:
        yield made


@pytest.fixture(scope="module")
def node(hub: registry.Registry) -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh:
            mesh.environment |= hub.environment
            yield mesh.start(1)[0]
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def page(node: Daemon, app: str) -> str:
    return node.get(app)[2].decode()


def layout(folder: Path, text: str) -> Path:
    """Make an image that serves a text, but exposes another port than its own."""
    images.make_image(folder / text, files={"www/index.html": text}, config={"ExposedPorts": {"1/tcp": {}}})
    return folder / text


def project(folder: Path, files: dict[str, str]) -> Path:
    write(folder, {"Dockerfile": DOCKERFILE, "page.txt": "page", "last.txt": "last", **files})
    shutil.copy(shutil.which("busybox") or "", folder / "busybox")
    return folder


def test_an_image_needs_no_folder_and_keeps_its_settings(node: Daemon, hub: registry.Registry, tmp_path: Path) -> None:
    for name in ("library/wiki:1", "library/wiki:2", "library/wiki:3", "other/wiki:4"):
        hub.push(layout(tmp_path, name[-1]), name)
    write(here := tmp_path / "here", {"app.yaml": "name: other\ncommand: x\n", ".env": "TOKEN=hunter2"})
    assert "release 1 of wiki" in run_in(here, node, "deploy", "--image", "wiki:1", "--plan").out
    first = run_in(here, node, "deploy", "--image", "wiki:1", "--port", str(images.PORT), "--env-file", ".env")
    assert ("app.yaml is not used" in first.err, page(node, "wiki")) == (True, "1")
    run_in(here, node, "apps", "set", "wiki", "env.MODE=live", "image=wiki:2")
    run_in(here, node, "deploy", "--image", "docker.io/library/wiki:3")
    assert page(node, "wiki") == "3"
    assert run_in(here, node, "apps", "exec", "wiki", "--", "sh", "-c", "echo $MODE $TOKEN").out == "live hunter2\n"
    refused = run_in(here, node, "deploy", "--image", "other/wiki:4", status=CONFLICT)
    assert ("from the image docker.io/library/wiki:3" in refused.err, page(node, "wiki")) == (True, "3")
    run_in(here, node, "deploy", "--image", "other/wiki:4", "--name", "wiki")
    assert page(node, "wiki") == "4"
    assert {"ok": True, "text": "containers run on this node", "hint": ""} in node.run("doctor", "--json").json[
        "findings"
    ]
    assert node.client.get("/v1/containers/support")["needed_by"] == ["wiki"]


def test_a_token_for_one_app_uses_a_registry_login_only_for_its_own_image(tmp_path: Path) -> None:
    with scratch() as folder, cluster(folder) as mesh, registry.registry(tmp_path / "registry") as private:
        images.make_image(tmp_path / "image")
        for name in ("team/web:1", "team/web:2", "team/payroll:1"):
            private.push(tmp_path / "image", name)
        mesh.environment |= private.environment
        (own,) = mesh.start(1)
        private.login(own)
        assert own.run("deploy", "--image", f"{private.host}/team/web:1").status == 0
        token = own.run("auth", "tokens", "create", "--app", "web").out.strip()
        remote = {"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{own.addresses['http']}"}
        (app := tmp_path / "app").mkdir()
        (app / "app.yaml").write_text("name: web\ndockerfile: true\n")
        changed = freecloud("apps", "set", "web", f"image={private.host}/team/payroll:1", extra=remote)
        assert "the registry login for" in changed.err
        for name, status in (("payroll:1", 4), ("web:2", 0)):
            (app / "Dockerfile").write_text(f"ARG BASE={private.host}/team/{name}\nFROM $BASE\n")
            done = freecloud("deploy", str(app), extra=remote)
            assert (done.status, "the registry login for" in done.err) == (status, status > 0), done.err
        assert (
            own.run("apps", "set", "web", "--remove", "dockerfile", f"image={private.host}/team/payroll:1").status == 0
        )
        assert "the registry login for" in freecloud("apps", "rollback", "web", extra=remote).err


def test_an_archive_deploys_alone_or_with_a_manifest(node: Daemon, hub: registry.Registry, tmp_path: Path) -> None:
    requests = len(hub.requests())
    archive = str(images.save_archive(layout(tmp_path, "saved"), tmp_path / "a.tar", "acme/notes:1"))
    piped = replace(node, prefix=("sh", "-c", 'cat "$0" | "$@"', archive))
    done = piped.run("deploy", "--image-archive", "-", "--port", str(images.PORT))
    assert (done.status, "uploaded stdin" in done.err, page(node, "notes")) == (0, True, "saved"), done.err
    manifest = f"name: own\nimage: acme/IMAGE\nport: {images.PORT}\nfiles: {{index.html: /www/index.html}}\n"
    write(here := tmp_path / "here", {"app.yaml": manifest.replace("IMAGE", "blog"), "index.html": "shipped"})
    assert "names acme/blog" in run_in(here, node, "deploy", "--image-archive", archive, status=2).err
    write(here, {"app.yaml": manifest.replace("IMAGE", "notes")})
    run_in(here, node, "deploy", "--image-archive", archive)
    assert (page(node, "own"), len(hub.requests())) == ("shipped", requests)


def test_an_app_stays_what_it_was_deployed_as(node: Daemon, tmp_path: Path) -> None:
    shop = project(tmp_path / "shop", {"index.html": "static"})
    assert "add --dockerfile" in run_in(shop, node, "deploy").err
    assert page(node, "shop") == "static"
    run_in(tmp_path, node, "deploy", "--dockerfile", "shop")
    write(shop, {"last.txt": "next day"})
    assert "shop stays a container" in run_in(shop, node, "deploy").err
    assert page(node, "shop") == "next day"
    run_in(shop, node, "deploy", "--detect")
    assert page(node, "shop") == "static"


def test_a_compose_file_comes_before_the_dockerfile_and_stays_in_use(node: Daemon, tmp_path: Path) -> None:
    compose = "services:\n  web:\n    build: {context: ., target: web}\n    ports: ['18080:8000']\n"
    blog = project(tmp_path / "blog", {"compose.yaml": compose})
    run_in(blog, node, "deploy")
    assert page(node, "blog-web") == "page"
    write(blog, {"index.html": "static"})
    assert "--compose" in run_in(blog, node, "deploy", status=CONFLICT).err
    write(blog, {"page.txt": "changed"})
    run_in(tmp_path, node, "deploy", "--compose", "blog")
    assert page(node, "blog-web") == "changed"


@pytest.mark.skipif(not shutil.which("podman"), reason="podman is not installed")
def test_a_local_build_uses_podman_with_the_target_and_the_arguments(node: Daemon, tmp_path: Path) -> None:
    manifest = "name: local\ndockerfile: {target: web, args: {PAGE: other.txt}}\n"
    folder = project(tmp_path / "local", {"app.yaml": manifest, "other.txt": "other"})
    storage = f"[storage]\ndriver = 'vfs'\ngraphroot = '{tmp_path}/graph'\nrunroot = '{node.home.parent}/run'\n"
    engine = f"[engine]\ncgroup_manager = 'cgroupfs'\nevents_logger = 'none'\ntmp_dir = '{tmp_path}/tmp'\n"
    write(tmp_path, {"storage.conf": storage, "containers.conf": engine})
    own = {"CONTAINERS_STORAGE_CONF": f"{tmp_path}/storage.conf", "CONTAINERS_CONF": f"{tmp_path}/containers.conf"}
    (programs := tmp_path / "bin").mkdir()  # without docker, which would come first
    for name in ("env", "podman"):
        (programs / name).symlink_to(shutil.which(name) or "")
    user = replace(node, environment=node.environment | own | {"PATH": str(programs)})
    done = run_in(folder, user, "deploy", "--build", "local", "--json")
    assert (page(node, "local"), "with podman" in done.err) == ("other", True)
    assert all(line.startswith("{") for line in done.out.splitlines())
    (folder / "other.txt").unlink()
    assert "`podman build` exited" in run_in(folder, user, "deploy", "--build", "local", status=1).err
    assert page(node, "local") == "other"
