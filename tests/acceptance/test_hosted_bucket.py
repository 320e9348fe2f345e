"""`bucket:` for an app on a hosted node, with boto3."""

from __future__ import annotations

import importlib
import io
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError

from tests.acceptance.test_hosted import ON_HOSTED, World, bucket_client, environment_of, network, ok, state_of
from tests.e2e.cluster import wait_until
from tests.e2e.hosted import PORT
from tests.e2e.internet import missing

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(missing()), reason=missing())]

APP = """
import json, os, boto3
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/store":
            boto3.client("s3").put_object(Bucket=os.environ["BUCKET_NAME"], Key="from-app", Body=b"hello")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(dict(os.environ)).encode())

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def vendor_boto3(folder: Path) -> None:
    """Copy boto3 into a source, because no namespace reaches a package index."""

    def unused(place: str, names: list[str]) -> list[str]:
        if place.endswith("botocore/data"):
            return [name for name in names if name != "s3" and "." not in name]
        return ["__pycache__"]

    for name in ("boto3", "botocore", "s3transfer", "jmespath", "dateutil", "urllib3"):
        shutil.copytree(importlib.import_module(name).__path__[0], folder / name, ignore=unused)
    shutil.copy(str(importlib.import_module("six").__file__), folder)


def test_a_sandboxed_app_uses_its_bucket_while_a_link_is_up() -> None:
    with network() as net, closing((world := World(net)).service):
        laptop, service, inside = world.laptop, world.service, world.service.machine.namespace.call
        box = service.start()
        wait_until("the laptop has dialled", lambda: state_of(laptop, "box") == "alive")
        (folder := net.folder / "source").mkdir()
        vendor_boto3(folder)
        (folder / "app.py").write_text(APP)
        manifest = f"name: mine\ncommand: python3 app.py\npublic: true\nbucket: mine\n{ON_HOSTED}"
        (folder / "app.yaml").write_text(manifest)
        ok(laptop, "deploy", "--manifest", str(folder / "app.yaml"))
        assert service.machine.fetch(f"http://127.0.0.1:{PORT}/apps/mine/store")[0] == 200
        assert "from-app" in ok(laptop, "storage", "ls", "--bucket", "mine")

        given = environment_of(service, "mine")
        client, content, fetched = bucket_client(world, given), os.urandom(20 << 20), io.BytesIO()
        in_this_thread = TransferConfig(use_threads=False)
        inside(lambda: client.upload_fileobj(io.BytesIO(content), "mine", "large", Config=in_this_thread))
        inside(lambda: client.download_fileobj("mine", "large", fetched, Config=in_this_thread))
        assert fetched.getvalue() == content

        ok(laptop, "storage", "public", "mine")
        assert service.machine.fetch(given["AWS_ENDPOINT_URL"] + "/mine/from-app")[0] == 403

        laptop.kill_daemon()
        wait_until("the link has closed", lambda: not box.status()["links"])
        client = bucket_client(world, given)  # the node may still be closing the first one's pooled connection
        for call in (
            lambda: client.put_object(Bucket="mine", Key="late", Body=content),
            lambda: client.get_object(Bucket="mine", Key="large"),
        ):
            with pytest.raises(ClientError, match=r"ServiceUnavailable.*no trusted node is connected") as refused:
                inside(call)
            assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503

        assert laptop.up().status == 0
        wait_until("the link is back", lambda: box.status()["links"])
        assert inside(lambda: client.get_object(Bucket="mine", Key="from-app")["Body"].read()) == b"hello"

        ok(laptop, "apps", "scale", "mine", "--replicas", "0")
        wait_until("the replica has gone", lambda: not laptop.client.get("/v1/apps/mine")["placed"])
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            inside(lambda: client.get_object(Bucket="mine", Key="from-app"))
