"""Standalone nodes on real daemons, with Garage, another mesh's S3 port, and doubles of S3, Supabase and Render."""

from __future__ import annotations

import json
import shutil
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest

from daemon.edge.hosted import MEMBERS, STANDALONE
from daemon.edge.standalone.index import INDEX_NAME
from tests.acceptance.test_nodes_add import new_world
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.garage import garage, needs_garage
from tests.e2e.hosted import variables_in
from tests.e2e.s3_double import S3Double
from tests.e2e.secret_search import descendants, files_in, found_in
from tests.e2e.standalone import (
    PASSPHRASE,
    REMOTE,
    LoopbackContainer,
    add_remote,
    bucket_of,
    credential_arguments,
    make_standalone,
    objects_in,
    run,
    wait_for_bucket,
    write_app,
)
from tests.e2e.supabase import SupabaseDouble
from tests.providers.double import cloud
from tests.providers.render import PORT, RenderDouble

SECRET = "a secret that only the app may see"
FIRST, SECOND = "the text of the first release", "the text of the second release"


@dataclass
class World:
    mesh: Cluster
    laptop: Daemon
    box: LoopbackContainer
    service: Any

    def deploy(self, text: str, name: str = "guestbook", more: str = "") -> str:
        """Deploy an app, and return the command's messages."""
        done = run(self.laptop, "deploy", write_app(self.mesh.folder, name, text, more))
        return " ".join(done.err.split())

    def page(self, path: str = "/apps/guestbook/", host: str = "") -> dict[str, Any]:
        status, body = self.box.visit(path, host)
        assert status == 200, (body, self.box.log)
        return dict(json.loads(body))

    def warnings(self, node: Daemon | None = None) -> str:
        return "\n".join(each for each in (node or self.laptop).status()["warnings"] if "standalone" in each)

    def open_laptop(self) -> None:
        assert self.laptop.up().status == 0
        wait_until("it has dialled", lambda: self.laptop.client.get("/v1/nodes/box")["state"] == "alive")


@contextmanager
def new_mesh() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as mesh:
        yield mesh


@contextmanager
def world_with(service: Any, *, public: bool = False, nodes: int = 1) -> Iterator[World]:
    with new_mesh() as mesh:
        laptop = mesh.start(nodes)[0]
        add_remote(laptop, service)
        with closing(LoopbackContainer(laptop, mesh.folder)) as box:
            box.variables |= variables_in(make_standalone(laptop, "box", service, public=public).out)
            box.start()
            wait_for_bucket(laptop, "box")
            yield World(mesh, laptop, box, service)


@contextmanager
def other_mesh() -> Iterator[Any]:
    """Serve a bucket from the S3 port of another mesh."""
    with new_mesh() as mesh:
        (node,) = mesh.start(1)
        keys = [
            run(node, "storage", "keys", "create", "--name", name, "--bucket", "copies", "--json", *flags).json
            for name, flags in (("writer", ()), ("reader", ("--read-only",)))
        ]
        writer, reader = ({name: key[name] for name in ("access_key_id", "secret_access_key")} for key in keys)
        settings = {"endpoint": f"http://{node.addresses['s3']}", "bucket": "copies"}
        yield SimpleNamespace(kind="s3", settings=settings, credential=writer, read_only=reader)


@contextmanager
def public_supabase() -> Iterator[Any]:
    with SupabaseDouble() as service:
        service.is_public = True
        yield service


def index_key(service: Any) -> str:
    (key,) = (key for key in service.objects if key.endswith(INDEX_NAME.hex()))
    return str(key)


@pytest.mark.parametrize(
    "serve",
    [
        other_mesh,
        pytest.param(garage, marks=[needs_garage, pytest.mark.nightly]),
        pytest.param(SupabaseDouble, marks=pytest.mark.nightly),
        pytest.param(public_supabase, marks=pytest.mark.nightly),
    ],
    ids=["s3-port", "garage", "supabase", "public-supabase"],
)
def test_a_wiped_node_serves_its_app_without_a_trusted_node_and_without_building(serve: Any) -> None:
    with serve() as service, world_with(service, public=serve is public_supabase) as world:
        laptop, box = world.laptop, world.box
        laptop.client.call("PUT", "/v1/secrets/TOKEN", body={"value": SECRET})
        assert "warning: the bucket" not in world.deploy(FIRST, more="secrets: [TOKEN]\ndomains: [guests.example]\n")
        laptop.kill_daemon()
        built = world.page()

        box.start()
        page = world.page("/", host="guests.example")
        assert (page["text"], page["stamp"], page["env"]["TOKEN"]) == (FIRST, built["stamp"], SECRET)
        assert STANDALONE not in page["env"]

        objects = objects_in(service)
        filler = (world.mesh.folder / "source-guestbook/filler").read_bytes()[:32]
        plain = {each: each.encode() for each in (SECRET, FIRST, "guestbook", "guests.example", built["stamp"])}
        assert len(objects) >= 5, "an index, and two parts each of the source and the build"
        assert not found_in([*objects.values(), *map(str.encode, objects)], plain | {"filler": filler})
        assert not [key for key, content in objects.items() if content[:4] in (b"\x1f\x8b\x08\0", b"\x28\xb5\x2f\xfd")]
        assert not found_in(files_in(laptop.home), {"key": credential_arguments(service.read_only)[1].encode()})

        world.open_laptop()
        run(laptop, "apps", "remove", "guestbook", "--yes")
        wait_until("only the index is left", lambda: len(objects_in(service)) == 1)


@pytest.mark.nightly
def test_a_new_release_replaces_the_old_one_and_a_link_wins_over_an_older_bucket() -> None:
    with S3Double() as service, world_with(service) as world:
        laptop, box = world.laptop, world.box
        assert "with all trusted nodes off, guestbook keeps running on box" in world.deploy(FIRST)
        old = dict(service.objects)
        world.deploy(SECOND)
        wait_until("the old objects are deleted", lambda: old.keys() & service.objects.keys() == {index_key(service)})
        shown = run(laptop, "nodes", "show", "box").out
        assert "current" in shown and "guestbook" in shown
        size = bucket_of(laptop, "box")["size_bytes"]
        assert laptop.client.get("/v1/remotes")["remotes"][0]["used_bytes"] == size > 2_400_000
        laptop.kill_daemon()
        box.start()
        assert world.page()["text"] == SECOND
        pid = box.node.pid if box.node else None
        assert pid is not None
        wait_until("the reader has ended", lambda: not any(map(_is_reader, descendants(pid))))

        service.objects.clear()
        service.objects.update(old)
        box.start()
        assert world.page()["text"] == FIRST
        world.open_laptop()
        wait_until("the link's orders are followed", lambda: world.page()["text"] == SECOND)
        wait_until("the old objects are deleted", lambda: old.keys() & service.objects.keys() == {index_key(service)})
        wait_for_bucket(laptop, "box")


def _is_reader(pid: int) -> bool:
    return b"daemon.edge.standalone.child" in Path(f"/proc/{pid}/cmdline").read_bytes()


@pytest.mark.nightly
def test_damaged_objects_are_refused_and_replaced() -> None:
    with S3Double() as service, world_with(service) as world:
        laptop, box = world.laptop, world.box
        world.deploy(FIRST)
        stamp, whole, index = world.page()["stamp"], dict(service.objects), index_key(service)
        laptop.kill_daemon()

        service.objects[index] = whole[index][:-1]
        box.start()
        box.wait_for_log("refused the bucket's index: it was altered or truncated")
        service.objects[index] = bytes(7 << 20)
        box.wait_for_log("has more than")
        service.objects[index] = whole[index]
        assert world.page()["stamp"] == stamp

        service.objects.update({key: bytes([~each[0] & 255]) + each[1:] for key, each in whole.items() if key != index})
        box.start()
        box.wait_for_log("it does not match its hash")
        world.open_laptop()
        wait_until("it has built again", lambda: world.page()["stamp"] != stamp)
        wait_until("all are replaced", lambda: whole.keys() & service.objects.keys() == {index})
        wait_for_bucket(laptop, "box")
        stamp = world.page()["stamp"]
        laptop.kill_daemon()
        box.start()
        assert world.page()["stamp"] == stamp


@pytest.mark.nightly
def test_with_the_bucket_down_the_node_uses_its_link_and_the_mesh_says_so() -> None:
    with S3Double() as service, world_with(service) as world:
        laptop, box = world.laptop, world.box
        service.paused = True
        box.start()
        box.wait_for_log("cannot read the bucket")
        assert "the bucket of standalone node box is failing" in world.deploy(FIRST)
        assert world.page()["text"] == FIRST
        assert "AllAccessDisabled" in world.warnings()
        assert "failing" in run(laptop, "nodes", "standalone", "box").out
        service.paused = False
        wait_for_bucket(laptop, "box", limit_s=120)
        assert not world.warnings()

        assert "--off" in run(laptop, "storage", "remote", "remove", REMOTE, "--keep-data", fails=True).err
        service.paused = True
        run(laptop, "nodes", "standalone", "box", "--off")
        assert "former standalone node" in world.warnings()
        laptop.kill_daemon()
        service.paused = False
        assert service.objects
        world.open_laptop()
        wait_until("the objects are deleted", lambda: not service.objects and not world.warnings())
        assert world.page()["text"] == FIRST


@pytest.mark.nightly
def test_the_cap_counts_and_removing_the_node_deletes_its_objects() -> None:
    with S3Double() as service, world_with(service) as world:
        laptop = world.laptop
        run(laptop, "storage", "remote", "cap", REMOTE, "2MB")
        assert f"cannot save the build of guestbook: remote {REMOTE} has reached its cap" in world.deploy(FIRST)
        assert sum(map(len, service.objects.values())) < 2_000_000
        run(laptop, "storage", "remote", "cap", REMOTE, "10MB")
        size = wait_for_bucket(laptop, "box")["size_bytes"]
        run(laptop, "apps", "stop", "guestbook")
        assert 0 < wait_for_bucket(laptop, "box", state="current", saved_apps=[])["size_bytes"] < size, "a build stays"
        run(laptop, "nodes", "remove", "box")
        wait_until("the objects are deleted", lambda: not service.objects and not world.warnings())


@pytest.mark.nightly
def test_another_keeper_continues_and_an_unlisted_one_is_reported() -> None:
    with S3Double() as service, world_with(service, nodes=3) as world:
        first, second, _ = world.mesh.nodes
        world.deploy(FIRST)
        stamp, objects = world.page()["stamp"], set(service.objects)
        run(first, "vault", "allow", f"remote-{REMOTE}", "--on", second.name)
        first.kill_daemon()
        world.laptop = second
        wait_until(
            "it has a quorum", lambda: not second.run("domains", "add", "--app=guestbook", "guests.example").status
        )
        wait_for_bucket(second, "box")
        assert set(service.objects) == objects, "nothing is uploaded again"

        assert first.up().status == 0
        fourth = world.mesh.add()
        run(second, "vault", "allow", f"remote-{REMOTE}", "--on", fourth.name)
        for node in (first, second):
            run(second, "vault", "disallow", f"remote-{REMOTE}", "--on", node.name)
        wait_until("it warns", lambda: f"its keeper {fourth.name} is not in the node's {MEMBERS}" in world.warnings())
        refreshed = variables_in(run(second, "nodes", "refresh", "box").out)
        for node in world.mesh.nodes:
            node.kill_daemon()
        world.box.start()
        world.box.wait_for_log("its signer is not among the trusted nodes")
        world.box.variables |= refreshed
        world.box.start()
        assert world.page("/", host="guests.example")["stamp"] == stamp


@pytest.mark.nightly
def test_the_command_refuses_what_the_container_must_not_get_or_cannot_use() -> None:
    with S3Double() as service, new_mesh() as mesh:
        (laptop,) = mesh.start(1)
        add_remote(laptop, service)
        LoopbackContainer(laptop, mesh.folder)
        own, secret = credential_arguments(service.credential)
        for words, stdin, message in (
            (("box", "--remote", REMOTE, *own), secret, "it is the remote's own credential"),
            (("box", "--remote", REMOTE, "--access-key-id", "READKEY"), "wrong", "SignatureDoesNotMatch"),
            (("box", "--remote", REMOTE, "--public-url", service.public_url), "", "check that the bucket is public"),
            (("box", "--remote", REMOTE, "--public-url", "ftp://x"), "", "invalid public URL"),
            (("box", "--remote", REMOTE), "", "pass --public-url or --access-key-id"),
            (("box", "--remote", "other", *own), secret, "no remote 'other'"),
            (("box", "--remote", REMOTE, "--off"), "", "cannot be used together"),
            (("box", "--public-url", service.public_url), "", "--public-url needs --remote"),
            ((laptop.name, "--remote", REMOTE, *own), secret, "is not a hosted node"),
        ):
            assert message in " ".join(run(laptop, "nodes", "standalone", *words, stdin=stdin, fails=True).err.split())
        assert not service.objects
        assert run(laptop, "nodes", "standalone", "box").out == "box is not standalone\n"

        service.is_public = True
        assert "also exposes the encrypted chunks" in make_standalone(laptop, "box", service, public=True).err
        wait_for_bucket(laptop, "box", reason=f"the node has not started with its {STANDALONE} yet")
        service.paused = True
        run(laptop, "nodes", "standalone", "box", "--off")
        run(laptop, "storage", "remote", "remove", REMOTE, "--delete-data", fails=True)
        service.paused = False
        assert service.objects
        run(laptop, "storage", "remote", "remove", REMOTE, "--delete-data")
        assert not service.objects


@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")
def test_the_command_sets_the_variable_at_the_provider_and_refresh_keeps_it() -> None:
    with S3Double() as service, new_world() as world:
        node = world.node
        node.environment |= PASSPHRASE
        world.ok(*world.add_line("render", "--no-keeper"))
        add_remote(node, service)
        run(node, "deploy", write_app(world.mesh.folder, "guestbook", FIRST))
        done = make_standalone(node, "render", service, "--json")
        assert (done.json["bucket"]["state"], done.json["bucket"]["saved_apps"]) == ("current", ["guestbook"])
        (at_render,) = world.render.services.values()
        value = at_render.variables[STANDALONE]
        assert value not in done.out + done.err
        run(node, "nodes", "refresh", "render")
        assert at_render.variables[STANDALONE] == value
        run(node, "nodes", "standalone", "render", "--off")
        assert at_render.variables[STANDALONE] == "off"
        wait_until("the objects are deleted", lambda: not service.objects)
        world.wait_alive("render")


@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")
def test_a_deploy_reaches_a_sleeping_node_and_a_visitor_wakes_it_without_the_laptop() -> None:
    with S3Double() as service, new_mesh() as mesh, cloud(mesh.folder) as made:
        made.add(RenderDouble)
        (home := mesh.folder / "n1").mkdir(mode=0o711)
        (home / "freecloud.toml").write_text("[limits]\nsleep_idle_s = 2\n")
        mesh.environment = made.environment()
        (laptop,), box = mesh.start(1), made.containers.add("box")
        added = run(laptop, "nodes", "add", "--provider=manual", "--url", box.url, "--name=box", "--sleeps")
        add_remote(laptop, service)
        box.deploy(variables_in(added.out + make_standalone(laptop, "box", service).out) | {"PORT": str(PORT)}, PORT)
        wait_for_bucket(laptop, "box")

        def let_it_stop() -> None:
            wait_until("it sleeps", lambda: laptop.client.get("/v1/nodes/box")["sleep"]["paused"], 90)
            box.sleep_after_s = 2.0
            wait_until("the provider has stopped the container", lambda: box.running is None)
            box.sleep_after_s = None

        for text in (FIRST, SECOND):
            let_it_stop()
            assert "the bucket of standalone" not in run(laptop, "deploy", write_app(mesh.folder, "web", text)).err
        let_it_stop()
        assert bucket_of(laptop, "box")["saved_apps"] == ["web"]
        laptop.kill_daemon()
        trust = ssl.create_default_context(cafile=mesh.environment["SSL_CERT_FILE"])
        assert httpx.get(f"{box.url}/apps/web/", verify=trust, trust_env=False, timeout=150).json()["text"] == SECOND
