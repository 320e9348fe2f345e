"""Pulls, logins and archives on real daemons, with skopeo and Debian's docker-registry."""

from __future__ import annotations

import gzip
import io
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from daemon.apps.source.pack import pack
from daemon.config.home import Home
from daemon.documents.registries import UploadedImage
from mesh.errors import FreecloudError
from tests.e2e import images, registry
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, cluster, wait_until
from tests.e2e.images import ARCHITECTURE, PAGE, layer_paths, make_image, save_archive
from tests.e2e.mounts import small_disk
from tests.e2e.registry import PASSWORD, USER, Registry
from tests.e2e.registry_doubles import Gateway, Proxy, gateway, proxy
from tests.e2e.secret_search import files_in, found_in
from tests.tools.schema_check import misfits_printed

MISSING = images.missing() or registry.missing()
pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

FOREIGN = "arm64" if ARCHITECTURE == "amd64" else "amd64"
CLOSED = "127.0.0.1:2"


@dataclass
class World:
    """One node that serves the app `web`, and the registries around it."""

    folder: Path
    node: Daemon
    registry: Registry  # trusted, and the mirror of Docker Hub
    stranger: Registry  # its certificate is from another authority
    plain: Registry  # plain HTTP, which the node does not allow
    unlisted: Registry  # not in local_registries
    gateway: Gateway
    proxy: Proxy

    def push(self, name: str, page: str, **options: Any) -> tuple[str, str]:
        """Push an image that serves `page`. Return its reference and digest."""
        digest = make_image(self.folder / page, files={"www/index.html": page}, **options)
        return self.registry.push(self.folder / page, name), digest

    def refused(self, image: str) -> FreecloudError:
        """Deploy an image over `web`, and check that this fails and changes nothing."""
        before = releases(self.node, "web")
        with pytest.raises(FreecloudError) as failed:
            deploy(self.node, "web", image)
        assert releases(self.node, "web") == before
        assert page_of(self.node, "web") == PAGE
        assert PASSWORD not in str(failed.value)
        assert not list((Home(self.node.home).containers / "scratch").glob("*/work/image"))
        return failed.value


def deploy(node: Daemon, name: str, image: str, more: str = "", **fields: Any) -> list[str]:
    """Deploy an image over the API, and return the text and output of all lines."""
    body = {"manifest": f"name: {name}\nimage: '{image}'\n{more}", **fields}
    lines = list(node.client.lines("POST", "/v1/apps", body=body, timeout=3 * WAIT_S))
    assert lines[-1]["outcome"] == "healthy", lines
    return [text for line in lines for text in (line["text"], *line["output"])]


def releases(node: Daemon, name: str) -> list[dict[str, Any]]:
    return node.client.get(f"/v1/apps/{name}/releases")["releases"]


def page_of(node: Daemon, name: str) -> str:
    return node.get(name)[2].decode()


def upload(node: Daemon, content: bytes) -> list[dict[str, Any]]:
    return node.client.send_file("POST", "/v1/images/archive", io.BytesIO(content))["images"]


def without_skopeo(mesh: Cluster, name: str) -> Daemon:
    """Return a node, not started yet, in whose mount namespace skopeo is no program."""
    hiding = ("unshare", "-m", "sh", "-c", 'mount --bind /dev/null "$0" && exec "$@"', str(shutil.which("skopeo")))
    mesh.nodes.append(Daemon(name, mesh.folder / name, prefix=hiding, environment=dict(mesh.environment)))
    return mesh.nodes[-1]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    folder = tmp_path_factory.mktemp("pulls")
    with ExitStack() as stack:
        trusted, stranger, plain, unlisted = (
            stack.enter_context(registry.registry(folder / name, tls=name != "plain"))
            for name in ("trusted", "stranger", "plain", "unlisted")
        )
        front, forward = stack.enter_context(gateway(trusted)), stack.enter_context(proxy(trusted))
        mesh = stack.enter_context(cluster(folder / "mesh"))
        (folder / "docker").mkdir()
        ambient = {"auths": {trusted.host: {"username": USER, "password": PASSWORD, "auth": registry.CREDENTIAL}}}
        (folder / "docker" / "config.json").write_text(json.dumps(ambient))
        mesh.environment |= trusted.environment | {
            "FREECLOUD_LOCAL_REGISTRIES": ",".join((trusted.host, stranger.host, plain.host, front.host, CLOSED)),
            "FREECLOUD_INSECURE_REGISTRIES": front.host,
            **dict.fromkeys(("HTTPS_PROXY", "https_proxy"), forward.url),
            **dict.fromkeys(("NO_PROXY", "no_proxy"), "127.0.0.1"),
            "DOCKER_CONFIG": str(folder / "docker"),
            "REGISTRY_AUTH_FILE": str(folder / "docker" / "config.json"),
        }
        (node,) = mesh.start(1)
        trusted.login(node)
        make_image(folder / "web")
        deploy(node, "web", trusted.push(folder / "web", "web:1"))
        yield World(folder, node, trusted, stranger, plain, unlisted, front, forward)


@pytest.mark.integration
def test_a_short_name_is_pulled_once_and_resolved_again_only_by_a_deploy(world: World) -> None:
    node, (_, first) = world.node, world.push("library/redis:7", "first")
    assert f"image for {ARCHITECTURE}: {first}" in deploy(node, "cache", "redis:7")
    assert page_of(node, "cache") == "first"
    asked = len(world.registry.requests())
    deploy(node, "cache", "docker.io/library/redis:7")
    assert world.registry.requests()[asked:] == ["GET /v2/", "GET /v2/library/redis/manifests/7"]

    _, second = world.push("library/redis:7", "second")
    asked = len(world.registry.requests())
    for words in (("apps", "set", "cache", "env.A=1"), ("apps", "restart", "cache")):
        assert (done := node.run(*words)).status == 0, done.err
    assert (page_of(node, "cache"), len(world.registry.requests())) == ("first", asked)

    assert f"digest.{ARCHITECTURE}: {first[:19]} -> {second[:19]}" in deploy(node, "cache", "redis:7")
    assert page_of(node, "cache") == "second"
    assert [each["container"]["images"][0]["digest"] for each in releases(node, "cache")] == [second, *[first] * 3]
    assert second in node.run("apps", "show", "cache").out
    assert f"redis:7 {second[:19]}" in node.run("apps", "releases", "cache").out

    assert node.run("apps", "set", "cache", f"image=redis:7@{first}").status == 0
    assert page_of(node, "cache") == "first"
    assert node.run("apps", "remove", "cache").status == 0


def test_a_list_gives_the_image_of_this_architecture(world: World) -> None:
    digests = {each: make_image(world.folder / each, architecture=each) for each in (FOREIGN, ARCHITECTURE)}
    both = world.registry.push_list({each: world.folder / each for each in digests}, "both:1")
    assert f"image for {ARCHITECTURE}: {digests[ARCHITECTURE]}" in deploy(world.node, "web", both)


def test_a_wrong_password(world: World) -> None:
    node, host, (image, _) = world.node, world.registry.host, world.push("private:1", "private")
    try:
        rejected = node.run("registry", "login", host, "-u", USER, stdin="wrong\n")
        assert (rejected.status, "rejected the user name or the password" in rejected.err) == (4, True), rejected.err
        assert node.run("registry", "login", host, "-u", USER, "--no-check", stdin="wrong\n").status == 0
        error = world.refused(image)
        assert (error.stable_code, "rejected the stored password" in error.why) == ("registry.unauthorized", True)
        assert node.run("registry", "logout", f"https://{host}/v2/").status == 0
        error = world.refused(image)  # although the daemon's environment names a file with the password
        assert (error.stable_code, f"registry login {host}" in error.hint) == ("registry.unauthorized", True)
        assert node.run("registry", "logout", host).status == 3
    finally:
        world.registry.login(node)


def test_a_missing_tag_or_repository(world: World) -> None:
    for image in (f"{world.registry.host}/web:2", "nothing", f"{world.registry.host}/web@sha256:{'0' * 64}"):
        error = world.refused(image)
        assert (error.stable_code, error.what) == ("image.not-found", f"cannot pull {image}")


def test_a_wrong_architecture(world: World) -> None:
    single, _ = world.push("foreign:single", "foreign", architecture=FOREIGN)
    listed = world.registry.push_list({FOREIGN: world.folder / "foreign"}, "foreign:listed")
    for image in (single, listed):
        error = world.refused(image)
        assert (error.stable_code, error.why) == ("image.architecture", f"it is for linux/{FOREIGN}")
    layers = [f"GET /v2/foreign/blobs/sha256:{path.name}" for path in layer_paths(world.folder / "foreign")]
    assert not {*layers} & {*world.registry.requests()}
    with pytest.raises(FreecloudError, match=f"has the architecture {ARCHITECTURE}") as nowhere:
        deploy(world.node, "web", single, f"platform: linux/{FOREIGN}")
    assert nowhere.value.stable_code == "image.no-node"


def test_a_damaged_or_missing_layer(world: World) -> None:
    image, _ = world.push("damaged:1", "damaged")
    blob = world.registry.blob(layer_paths(world.folder / "damaged")[-1].name)
    blob.write_bytes(blob.read_bytes()[:-1] + b"\xff")
    error = world.refused(image)
    assert (error.stable_code, "does not match its digest" in error.why) == ("image.damaged", True), error
    blob.unlink()
    error = world.refused(image)
    assert (error.stable_code, "lacks one of its layers" in error.why) == ("image.damaged", True), error


def test_a_registry_that_the_node_cannot_or_must_not_use(world: World) -> None:
    for host, code, advice in (
        (world.stranger.host, "registry.tls", "--registry-ca"),
        (world.plain.host, "registry.tls", f"--insecure-registries {world.plain.host}"),
        (CLOSED, "registry.unreachable", "network"),
        (world.unlisted.host, "registry.local", f"--local-registries {world.unlisted.host}"),
    ):
        error = world.refused(f"{host}/web:1")
        assert (error.stable_code, advice in error.hint) == (code, True), error
        login = world.node.run("registry", "login", host, "-u", USER, stdin=PASSWORD)
        assert (login.status > 0, advice in login.err) == (True, True), login.err
    assert world.unlisted.requests() == world.plain.requests() == []
    assert [each["host"] for each in world.node.client.get("/v1/registries")["registries"]] == [world.registry.host]


@pytest.mark.parametrize(("mode", "code"), [("rate-limit", "registry.rate-limit"), ("flood", "image.damaged")])
def test_a_rate_limit_and_an_endless_layer(world: World, mode: str, code: str) -> None:
    world.push(f"{mode}:1", mode)
    world.gateway.mode = mode
    assert (error := world.refused(f"{world.gateway.host}/{mode}:1")).stable_code == code, error


def test_a_token_service_gets_only_the_login_of_its_own_registry(world: World) -> None:
    node, front = world.node, world.gateway
    front.mode, image = "token", f"{front.host}/web:1"
    front.credentials.clear()
    assert world.refused(image).stable_code == "registry.unauthorized"
    assert set(front.credentials) == {"Bearer anonymous"}
    assert node.run("registry", "login", front.host, "-u", USER, stdin="wrong").status == 4
    for words in (("login", front.host, "-u", USER), ("list",), ("logout", front.host)):
        done = node.run("registry", *words, "--json", stdin=f"\ufeff{PASSWORD}\r\n")
        assert done.status == 0, done.err
        assert not misfits_printed(f"registry {words[0]}", done.out)
        if words[0] == "login":
            assert done.json["checked"]
            deploy(node, "web", image)


def test_a_pull_ends_with_its_client_and_the_password_is_on_no_disk(world: World) -> None:
    node, front, _ = world.node, world.gateway, world.push("slow:1", "slow")
    front.mode, before = "stall", releases(node, "web")
    front.stalled.clear()
    front.abandoned.clear()
    assert node.run("registry", "login", front.host, "-u", USER, stdin=PASSWORD).status == 0
    with node.begin("apps", "set", "web", f"image={front.host}/slow:1") as command:
        try:
            assert front.stalled.wait(WAIT_S)
            processes = subprocess.run(["ps", "-eww", "-o", "args="], capture_output=True, check=True).stdout
            arguments = [line for line in processes.splitlines() if bytes(node.home) in line]
            assert any(b"skopeo" in each for each in arguments)
            answers = [json.dumps(node.client.get(f"/v1/{each}")).encode() for each in ("registries", "secrets")]
            assert not found_in([*arguments, *answers, *files_in(node.home)], {"password": PASSWORD.encode()})
        finally:
            command.send_signal(signal.SIGINT)
    assert front.abandoned.wait(WAIT_S / 2)
    wait_until("the download is deleted", lambda: not list((Home(node.home).containers / "scratch").iterdir()))
    assert releases(node, "web") == before
    assert node.run("registry", "logout", front.host).status == 0
    with pytest.raises(FreecloudError) as named:
        deploy(node, "web", "redis", f"secrets: ['registry:{world.registry.host}']")
    assert named.value.stable_code == "manifest.invalid"


def test_the_nodes_proxy_is_used(world: World) -> None:
    host = f"{registry.NAME}:{world.registry.host.partition(':')[2]}"
    assert (done := world.node.run("registry", "login", host, "-u", USER, stdin=PASSWORD)).status == 0, done.err
    deploy(world.node, "web", f"{host}/web:1")
    assert set(world.proxy.targets) == {host}
    assert world.node.run("registry", "logout", host).status == 0


def test_archives_of_every_kind(world: World, tmp_path: Path) -> None:
    node, layout = world.node, tmp_path / "layout"
    make_image(layout, files={"www/index.html": "archived"})
    old = save_archive(layout, tmp_path / "old.tar", "wiki:2").read_bytes()
    (plain,), (packed,) = upload(node, old), upload(node, gzip.compress(old, 1))
    assert plain.keys() == UploadedImage.__annotations__.keys()
    assert plain == packed
    assert (plain["architecture"], plain["tags"], plain["size_bytes"] < len(old)) == (ARCHITECTURE, ["wiki:2"], True)

    subprocess.run(["skopeo", "copy", "-q", f"dir:{layout}", f"oci:{tmp_path / 'oci'}:wiki"], check=True)
    oci = Path(shutil.make_archive(str(tmp_path / "oci"), "tar", tmp_path / "oci")).read_bytes()
    (first,) = upload(node, oci)
    blobs = tmp_path / "oci" / "blobs" / "sha256"
    manifest = json.loads((blobs / first["digest"].removeprefix("sha256:")).read_bytes())
    paths = [f"blobs/{each['digest'].replace(':', '/')}" for each in (manifest["config"], *manifest["layers"])]
    (tmp_path / "oci" / "manifest.json").write_text(json.dumps([{"Config": paths[0], "Layers": paths[1:]}]))
    (second,) = upload(node, Path(shutil.make_archive(str(tmp_path / "new"), "tar", tmp_path / "oci")).read_bytes())

    asked = len(world.registry.requests())
    for image in (plain, first, second):
        deploy(node, "wiki", "wiki:2", images=[image["digest"]])
        assert page_of(node, "wiki") == "archived"
    assert len(world.registry.requests()) == asked
    assert node.run("apps", "remove", "wiki").status == 0

    make_image(tmp_path / "foreign", architecture=FOREIGN)
    both = world.registry.push_list({ARCHITECTURE: layout, FOREIGN: tmp_path / "foreign"}, "saved:1")
    access = ("--src-tls-verify=false", f"--src-creds={USER}:{PASSWORD}")
    subprocess.run(["skopeo", "copy", "-qa", *access, f"docker://{both}", f"oci-archive:{tmp_path}/all"], check=True)
    found = {each["architecture"]: each["digest"] for each in upload(node, (tmp_path / "all").read_bytes())}
    assert found.keys() == {ARCHITECTURE, FOREIGN}

    for content in (b"FROM scratch\n" * 1_000_000, old[: len(old) // 2], old.replace(b"archived", b"ARCHIVED")):
        with pytest.raises(FreecloudError) as bad:
            upload(node, content)
        assert bad.value.stable_code in ("image.archive", "image.damaged"), bad.value
    for digests, text in (
        ([found[FOREIGN]], f"no image for linux/{ARCHITECTURE}"),
        ([plain["digest"], first["digest"]], "several images"),
        (["sha256:" + "0" * 64], "not in the mesh's store"),
        (["--help"], "invalid digest"),
    ):
        with pytest.raises(FreecloudError, match=text):
            deploy(node, "wiki", "wiki:2", images=digests)


def test_files_and_the_dockerfile_must_be_in_the_source(world: World, tmp_path: Path) -> None:
    node, image = world.node, f"{world.registry.host}/web:1"
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "index.html").write_text("shipped")
    pack(tmp_path, packed := io.BytesIO(), warn=print)
    bundle = node.client.send_file("POST", "/v1/bundles", io.BytesIO(packed.getvalue()))["bundle"]
    with pytest.raises(FreecloudError, match="'bundle' is missing"):
        deploy(node, "site", image, "files: {site: /www}")
    with pytest.raises(FreecloudError, match="sit is not in the app's source"):
        deploy(node, "site", image, "files: {sit: /www}", bundle=bundle)
    with pytest.raises(FreecloudError, match="Dockerfile is not in the app's source"):
        list(node.client.lines("POST", "/v1/apps", body={"manifest": "name: site\ndockerfile: true", "bundle": bundle}))
    deploy(node, "site", image, "files: {site: /www}", bundle=bundle)
    assert page_of(node, "site") == "shipped"
    assert "other is not in the app's source" in node.run("apps", "set", "site", "files={other: /www}").err
    assert node.run("apps", "remove", "site").status == 0


def test_a_full_disk(world: World, tmp_path: Path) -> None:
    make_image(tmp_path / "large", files={"noise": os.urandom(64 << 20)})
    large = world.registry.push(tmp_path / "large", "large:1")
    archive = save_archive(tmp_path / "large", tmp_path / "large.tar").read_bytes()
    with small_disk(tmp_path / "disk", 352 << 20) as disk, cluster(disk) as mesh:  # the store leaves 288 MiB free
        mesh.environment |= world.registry.environment
        (node,) = mesh.start(1)
        world.registry.login(node)
        deploy(node, "web", f"{world.registry.host}/web:1", "resources: {disk: 4Mi}")
        for why in ("the mesh's store is full", "the node's disk has room for"):
            for attempt in (lambda: deploy(node, "web", large), lambda: upload(node, archive)):
                with pytest.raises(FreecloudError, match=why) as full:
                    attempt()
                assert full.value.stable_code == "image.disk-full", full.value
                assert (len(releases(node, "web")), page_of(node, "web")) == (1, PAGE)
            wait_until("the download is deleted", lambda: not list((Home(node.home).containers / "scratch").iterdir()))
            with (disk / "filler").open("ab") as filler:
                filler.write(bytes(max(0, shutil.disk_usage(disk).free - (70 << 20))))


def test_a_node_without_the_tools_has_another_do_the_work(world: World, tmp_path: Path) -> None:
    image = f"{world.registry.host}/web:1"
    with cluster(tmp_path / "mesh") as mesh:
        mesh.environment |= world.registry.environment
        bare = without_skopeo(mesh, "n1")
        assert bare.up().status == 0
        with pytest.raises(FreecloudError, match=r"skopeo.*freecloud doctor") as nowhere:
            deploy(bare, "web", image)
        assert nowhere.value.stable_code == "image.no-node"
        assert "not checked" in bare.run("registry", "login", world.registry.host, "-u", USER, stdin=PASSWORD).err

        mesh.add()
        mesh.settle()
        assert f"web: preparing the {ARCHITECTURE} image on n2" in deploy(bare, "web", image)
        assert page_of(bare, "web") == PAGE
        assert bare.run("registry", "login", world.registry.host, "-u", USER, stdin="wrong").status == 4

        make_image(tmp_path / "layout", files={"www/index.html": "forwarded", "noise": os.urandom(8 << 20)})
        (stored,) = upload(bare, save_archive(tmp_path / "layout", tmp_path / "saved.tar").read_bytes())
        deploy(bare, "web", "saved", images=[stored["digest"]])
        assert page_of(bare, "web") == "forwarded"
        with pytest.raises(FreecloudError, match="gzip compression is damaged"):
            upload(bare, b"\x1f\x8b" + bytes(32 << 20))

        (tmp_path / "app").mkdir()
        (tmp_path / "app" / "app.yaml").write_text("name: web\ndockerfile: true\n")
        (tmp_path / "app" / "Dockerfile").write_text(f"FROM {image}\nRUN echo built | tee /www/index.html\n")
        built = bare.run("deploy", str(tmp_path / "app"))
        assert (built.status, "  built\n" in built.err) == (0, True), built.err
        assert page_of(bare, "web") == "built\n"
