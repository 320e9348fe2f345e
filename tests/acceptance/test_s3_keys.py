"""The S3 port, its access keys and `bucket:` in app.yaml, on real nodes."""

from __future__ import annotations

import json
import secrets
import shutil
import socket
import ssl
import sysconfig
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from daemon.client import Client
from daemon.config.home import Home
from mesh.errors import ExhaustedError, RefusedError
from tests.e2e import namespaces
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, freecloud, wait_until
from tests.e2e.otlp import OtlpDouble
from tests.e2e.s3 import create_key, s3_client

ROOT = Path(__file__).resolve().parents[2]
LIBRARIES = ("boto3", "botocore", "s3transfer", "jmespath", "dateutil", "urllib3", "six.py")


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    """Two nodes. The first has the default S3 port, and the second serves TLS."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        made.add()
        made.add("--s3", "0.0.0.0:0", "--names", "localhost", "--label", "s3=tls")
        wait_until("both see both", lambda: all(made.alive(node) == 2 for node in made.nodes))
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def refusal(call: Callable[..., Any], **arguments: Any) -> str:
    """Return the S3 error code of a call, or "" if it succeeds."""
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return ""


def test_a_key_works_on_every_node_at_once_until_it_is_removed(mesh: Cluster) -> None:
    first, second = mesh.nodes
    key = create_key(first, "photos")
    assert key["endpoint"] == f"http://{first.addresses['s3']}" == f"http://{first.status()['node']['addresses']['s3']}"
    plain, secure = s3_client(first, key), s3_client(second, key)
    secure.put_object(Bucket="photos", Key="a.txt", Body=b"over TLS")
    assert plain.get_object(Bucket="photos", Key="a.txt")["Body"].read() == b"over TLS"
    assert first.run("storage", "cat", "a.txt", "--bucket", "photos").out == "over TLS"
    assert refusal(plain.put_object, Bucket="other", Key="a.txt", Body=b"") == "AccessDenied"

    listed = second.run("storage", "keys", "list").out
    assert key["access_key_id"] in listed
    assert key["secret_access_key"] not in listed
    assert second.run("storage", "keys", "rm", key["access_key_id"]).status == 0
    assert refusal(secure.get_object, Bucket="photos", Key="a.txt") == "InvalidAccessKeyId"
    wait_until(
        "both refuse it", lambda: refusal(plain.get_object, Bucket="photos", Key="a.txt") == "InvalidAccessKeyId"
    )
    wait_until("the refusal is counted", lambda: first.status()["refused"]["token"])
    for node in mesh.nodes:
        told = (node.home / "daemon.log").read_text() + node.run("secrets", "list", "--json").out
        assert key["secret_access_key"] not in told
        assert "photos" not in told


def write_app(folder: Path, name: str, *, with_boto3: bool = False, **keys: Any) -> str:
    """Write the app, with copies of its libraries because the test's network has no package index."""
    source, installed = folder / "src", Path(sysconfig.get_path("purelib"))
    source.mkdir(exist_ok=True)
    shutil.copy(ROOT / "tests/e2e/bucket_app.py", source / "app.py")

    def unused(parent: str, names: list[str]) -> list[str]:
        services = [each for each in names if parent.endswith("/data") and each != "s3" and "." not in each]
        return ["__pycache__", *services]

    for library in LIBRARIES if with_boto3 else ():
        if (installed / library).is_dir():
            shutil.copytree(installed / library, source / library, ignore=unused, dirs_exist_ok=True)
        else:
            shutil.copy(installed / library, source)
    manifest = {"name": name, "source": "./src", "command": "python app.py", "resources": {"memory": "256Mi"}}
    (folder / "app.yaml").write_text(json.dumps(manifest | {"env": {"AWS_EC2_METADATA_DISABLED": "true"}} | keys))
    return str(folder / "app.yaml")


def succeeds(done: Done) -> str:
    assert done.status == 0, done.err
    return done.out + done.err


def ask(node: Daemon, app: str, path: str) -> Any:
    def answered() -> list[Any] | None:
        status, _, body = node.get(app, path, timeout=60)
        return [json.loads(body)] if status == 200 else None

    return wait_until("the app answers", answered)[0]


def key_of(node: Daemon, app: str) -> dict[str, str]:
    variables = ask(node, app, "/environment/")
    return {"access_key_id": variables["AWS_ACCESS_KEY_ID"], "secret_access_key": variables["AWS_SECRET_ACCESS_KEY"]}


def port_of(node: Daemon, listener: str) -> int:
    return int(node.addresses[listener].rpartition(":")[2])


def token_for(node: Daemon, *scopes: str) -> str:
    return str(node.client.post("/v1/tokens", {"name": "ci", "scopes": list(scopes), "life_ms": 600_000})["token"])


def test_an_app_uses_its_bucket_with_unmodified_boto3(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes
    keys = {"bucket": "uploads", "release_command": "python app.py release", "constraints": {"s3": "tls"}}
    manifest = write_app(tmp_path, "shop", with_boto3=True, **keys)
    assert "created the bucket uploads" in succeeds(first.run("deploy", "--manifest", manifest))

    link = ask(first, "shop", "/put/web")
    assert link.startswith(f"https://localhost:{port_of(second, 's3')}/uploads/web?")
    trusting = ssl.create_default_context(cadata=second.client.get("/v1/s3")["certificate_pem"])
    browser = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trusting)
    )
    with browser.open(link, timeout=60) as response:
        assert response.read() == b"web"
    if not second.status()["node"]["sandbox"].endswith(("none", "open network")):
        ports = [port_of(second, "s3"), port_of(second, "http"), port_of(second, "sql"), port_of(first, "s3")]
        assert [ask(first, "shop", f"/connects/{port}") for port in ports] == [True, False, False, False]

    client = s3_client(first, key_of(first, "shop"))
    assert refusal(client.put_object, Bucket="other", Key="a", Body=b"") == "AccessDenied"
    first.client.delete("/v1/apps/shop")
    assert refusal(client.get_object, Bucket="uploads", Key="web") == "InvalidAccessKeyId"
    assert [each["key"] for each in second.client.get("/v1/buckets/uploads")["objects"]] == ["release", "web"]


@pytest.mark.nightly
def test_workers_cron_jobs_and_exec_get_the_bucket_too(mesh: Cluster, tmp_path: Path) -> None:
    first = mesh.nodes[0]
    job = {"name": "tick", "schedule": "* * * * *", "command": "python app.py cron"}
    keys = {"kind": "worker", "command": "python app.py worker && sleep 600", "build": 'test "$BUCKET_NAME" = jobs'}
    succeeds(
        first.run(
            "deploy", "--manifest", write_app(tmp_path, "jobs", with_boto3=True, bucket="jobs", cron=[job], **keys)
        )
    )
    succeeds(first.run("apps", "exec", "jobs", "--", "python", "app.py", "exec"))
    wait_until("all three have written", lambda: len(first.client.get("/v1/buckets/jobs")["objects"]) == 3, 150)
    first.client.delete("/v1/apps/jobs")


@pytest.mark.nightly
def test_an_apps_key_follows_its_releases_and_can_be_replaced(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes
    manifest = write_app(tmp_path, "blog", bucket="blog-one")
    plan = succeeds(first.run("deploy", "--manifest", manifest, "--plan"))
    assert "+ the bucket blog-one" in plan
    refused = first.run("deploy", "--manifest", write_app(tmp_path, "blog", bucket="blog-one", secrets=["UNSET"]))
    assert "secret UNSET is not set" in refused.err
    assert first.client.get("/v1/buckets", name="blog-one")["buckets"] == []

    succeeds(first.run("deploy", "--manifest", write_app(tmp_path, "blog", bucket="blog-one")))
    old = key_of(first, "blog")
    assert first.client.get("/v1/apps/blog")["bucket"] == "blog-one"
    succeeds(second.run("deploy", "--manifest", write_app(tmp_path, "blog", bucket="blog-two"), "--detach-data"))
    wait_until("the new release serves", lambda: ask(first, "blog", "/environment/")["BUCKET_NAME"] == "blog-two")
    succeeds(first.run("apps", "rollback", "blog"))
    wait_until("the rollback is done", lambda: first.client.get("/v1/apps/blog")["state"] == "stable")
    assert ask(first, "blog", "/environment/")["BUCKET_NAME"] == "blog-two"
    succeeds(first.run("deploy", "--manifest", write_app(tmp_path, "blog", bucket="blog-one"), "--detach-data"))
    wait_until("the first key is back", lambda: key_of(first, "blog") == old)

    assert "freecloud apps restart blog" in succeeds(first.run("storage", "keys", "rm", old["access_key_id"]))
    assert refusal(s3_client(first, old).list_objects_v2, Bucket="blog-one") == "InvalidAccessKeyId"
    succeeds(first.run("apps", "restart", "blog"))
    new = wait_until("it has a new key", lambda: (key := key_of(first, "blog")) != old and key)
    assert refusal(s3_client(second, new).list_objects_v2, Bucket="blog-one") == ""

    succeeds(first.run("deploy", "--manifest", write_app(tmp_path, "blog"), "--detach-data"))
    wait_until("it has no key", lambda: "AWS_ACCESS_KEY_ID" not in ask(first, "blog", "/environment/"))
    succeeds(first.run("apps", "remove", "blog"))
    assert [key for key in first.client.get("/v1/s3/keys")["keys"] if key["app"] == "blog"] == []


@pytest.mark.nightly
def test_bucket_does_not_replace_an_apps_own_credentials(mesh: Cluster, tmp_path: Path) -> None:
    first = mesh.nodes[0]
    succeeds(first.run("secrets", "set", "AWS_ACCESS_KEY_ID", "--app", "mail", stdin="elsewhere"))
    manifest = write_app(tmp_path, "mail", bucket="mail")
    assert "the app's own secrets set AWS_ACCESS_KEY_ID" in first.run("deploy", "--manifest", manifest).err
    succeeds(first.run("secrets", "rm", "AWS_ACCESS_KEY_ID", "--app", "mail"))
    (tmp_path / "local.env").write_text("AWS_ACCESS_KEY_ID=minioadmin\nCOLOUR=red\n")
    told = succeeds(first.run("deploy", "--manifest", manifest, "--env-file", str(tmp_path / "local.env")))
    assert "AWS_ACCESS_KEY_ID is skipped, because `bucket` in the manifest sets it" in told
    assert key_of(first, "mail")["access_key_id"].startswith("FC")
    first.client.delete("/v1/apps/mail")


def test_a_token_gains_no_access_through_a_key_or_an_app(mesh: Cluster) -> None:
    first = mesh.nodes[0]

    def holder(*scopes: str) -> Client:
        return Client(
            Home(first.home).socket, node=f"http://{first.addresses['http']}", token=token_for(first, *scopes)
        )

    with pytest.raises(RefusedError, match="requires the scope 'admin'"):
        holder("data", "deploy").post("/v1/s3/keys", {})
    succeeds(first.run("storage", "mb", "private"))
    request = {"manifest": "name: reader\ncommand: sleep 60\nbucket: private\n"}
    with pytest.raises(RefusedError, match="requires the scope 'data'"):
        holder("deploy").post("/v1/apps", request | {"bundle": "0" * 64})
    assert (
        holder("deploy", "data")
        .post("/v1/apps/plan", request)["steps"][0]["text"]
        .endswith("key for the bucket private")
    )


@pytest.mark.nightly
def test_a_deploy_token_redeploys_an_app_only_with_the_bucket_that_it_has(mesh: Cluster, tmp_path: Path) -> None:
    first = mesh.nodes[0]
    remote = {"FREECLOUD_NODE": f"http://{first.addresses['http']}", "FREECLOUD_TOKEN": token_for(first, "deploy")}
    succeeds(first.run("deploy", "--manifest", write_app(tmp_path, "wiki", bucket="wiki")))
    succeeds(freecloud("deploy", "--manifest", write_app(tmp_path, "wiki", bucket="wiki"), extra=remote))
    succeeds(first.run("storage", "mb", "theirs"))
    refused = freecloud("deploy", "--manifest", write_app(tmp_path, "wiki", bucket="theirs"), extra=remote)
    assert (refused.status, "requires the scope 'data'" in refused.err) == (4, True), refused
    first.client.delete("/v1/apps/wiki")


@pytest.mark.nightly
def test_the_commands_print_what_a_client_needs_and_refuse_bad_input(mesh: Cluster) -> None:
    first, second = mesh.nodes
    printed = second.run("storage", "keys", "create", "--name", "laptop", "--read-only")
    variables = dict(line.removeprefix("export ").split("=") for line in printed.out.splitlines())
    assert variables["AWS_ENDPOINT_URL"] == f"https://localhost:{port_of(second, 's3')}"
    assert Path(variables["AWS_CA_BUNDLE"]).read_text() == second.run("storage", "keys", "certificate").out
    key = {"access_key_id": variables["AWS_ACCESS_KEY_ID"], "secret_access_key": variables["AWS_SECRET_ACCESS_KEY"]}
    client = s3_client(second, key, endpoint=variables["AWS_ENDPOINT_URL"])
    assert refusal(client.list_objects_v2, Bucket="files") == ""
    assert refusal(client.put_object, Bucket="files", Key="a", Body=b"") == "AccessDenied"
    succeeds(first.run("storage", "keys", "rm", "laptop"))

    before = first.client.get("/v1/buckets")["buckets"]
    for words, status, message in [
        (("create", "--bucket", "fine", "--bucket", "Not_Fine"), 2, "invalid bucket name 'Not_Fine'"),
        (("create", "--bucket", "fine", "--all-buckets"), 2, "--all-buckets"),
        (("create", "--name", "a\nb"), 2, "printable"),
        (("rm", "laptop"), 3, "no access key has this id or name"),
        (("certificate",), 3, "--s3 0.0.0.0:6790"),
    ]:
        done = first.run("storage", "keys", *words)
        assert (done.status, message in done.err) == (status, True), done
    assert first.client.get("/v1/buckets")["buckets"] == before


@pytest.mark.nightly
def test_a_request_with_a_sampled_traceparent_has_a_span_without_names(mesh: Cluster) -> None:
    first, trace_id = mesh.nodes[0], secrets.token_hex(16)
    client = s3_client(first, create_key(first, "private-bucket"))
    header = f"00-{trace_id}-00f067aa0ba902b7-01"
    client.meta.events.register("before-send", lambda request, **_: request.headers.update(traceparent=header))
    with OtlpDouble() as collector:
        first.client.post("/v1/telemetry", {"kind": "otlp", "url": collector.url, "signals": ["traces"], "name": "t"})
        client.put_object(Bucket="private-bucket", Key="private-key", Body=b"12345")
        span = wait_until("the span has arrived", lambda: collector.trace(trace_id))[0]
        first.client.delete("/v1/telemetry/t")
    assert (span.name, span.service, span.parent_id) == ("S3.PutObject", "freecloud-s3", "00f067aa0ba902b7")
    assert (span.attributes["http.response.status_code"], span.attributes["http.request.body.size"]) == (200, 5)
    assert "private" not in repr(span)


@pytest.mark.nightly
def test_another_machine_needs_tls_and_the_printed_certificate(tmp_path: Path) -> None:
    if missing := namespaces.missing():
        pytest.skip(missing)
    with namespaces.network_cluster(tmp_path / "mesh") as made:
        node = made.add("--s3", "0.0.0.0:6790")
        other = made.strangers(1)[0].host
        assert create_key(node)["endpoint"] == f"https://{node.host.address}:6790"
        trusting = ssl.create_default_context(cadata=succeeds(node.run("storage", "keys", "certificate")))
        request = b"GET / HTTP/1.1\r\nHost: s3\r\nConnection: close\r\n\r\n"

        def connect() -> socket.socket:
            return other.namespace.call(lambda: socket.create_connection((node.host.address, 6790), timeout=60))

        with connect() as plain, plain.makefile("rb") as answer:
            plain.sendall(request)
            assert b"this port requires HTTPS" in answer.read()
        with trusting.wrap_socket(connect(), server_hostname=node.host.address) as tls, tls.makefile("rb") as answer:
            tls.sendall(request)
            assert answer.readline().startswith(b"HTTP/1.1 403")


@pytest.mark.nightly
def test_keys_survive_a_restart_and_a_node_removal(tmp_path: Path) -> None:
    with cluster(tmp_path / "mesh") as made:
        first, second, third = made.start(3)
        key = create_key(first, "kept")
        s3_client(third, key).put_object(Bucket="kept", Key="a", Body=b"kept")

        succeeds(first.run("nodes", "remove", "n3"))
        port = first.addresses["s3"]
        first.destroy()
        succeeds(first.up())
        assert first.addresses["s3"] == port
        for node in (first, second):
            client = s3_client(node, key)
            wait_until("it reads", lambda client=client: refusal(client.get_object, Bucket="kept", Key="a") == "")


@pytest.mark.nightly
def test_a_mesh_has_at_most_200_keys_of_users(tmp_path: Path) -> None:
    with cluster(tmp_path / "mesh") as made:
        node = made.add()
        keys = [node.client.post("/v1/s3/keys", {})["access_key_id"] for _ in range(200)]
        with pytest.raises(ExhaustedError, match="the mesh has 200 access keys") as refused:
            node.client.post("/v1/s3/keys", {"buckets": ["another"]})
        assert refused.value.stable_code == "limit.s3-keys"
        assert [bucket["name"] for bucket in node.client.get("/v1/buckets")["buckets"]] == ["files"]
        assert sorted(key["access_key_id"] for key in node.client.get("/v1/s3/keys")["keys"]) == sorted(keys)
        succeeds(node.run("storage", "keys", "rm", keys[0]))
        s3_client(node, create_key(node, "another")).head_bucket(Bucket="another")
