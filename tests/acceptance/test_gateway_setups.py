"""Gateways without an edge: one that serves HTTPS itself, and one in a mesh that is being upgraded."""

from __future__ import annotations

import json
import shutil
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.acceptance.test_domains import get
from tests.acceptance.test_gateways import deploy
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.pebble import needs_pebble, pebble, wait_for_certificate

pytestmark = pytest.mark.nightly

GATEWAY = "gw.example.com"


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


@needs_pebble
def test_a_gateway_gets_a_certificate_for_its_host_and_presents_none_of_a_private_app(
    mesh: Cluster, tmp_path: Path
) -> None:
    with pebble(tmp_path / "ca") as ca:
        mesh.environment.update(ca.environment)
        url = f"https://{GATEWAY}:{ca.https_port}"
        node = mesh.add(*ca.flags(1), "--public-url", url)
        assert f"{url}/apps/shop/" in deploy(node, "shop", "public: true").out
        deploy(node, "admin", "domains: [admin.example.com]")
        wait_until("the gateway has a certificate", lambda: ca.served(node, GATEWAY))
        with closing(ca.connect(node, GATEWAY)) as connection:
            connection.request("GET", "/apps/shop/")
            assert json.loads(connection.getresponse().read())["x-forwarded-proto"] == "https"
        assert get(node, GATEWAY, "/apps/shop/")[:2] == (308, f"{url}/apps/shop/")
        assert get(node, GATEWAY, "/.freecloud/health")[0] == 200
        wait_for_certificate(node, "admin.example.com")
        with pytest.raises(ssl.SSLError) as private:
            ca.handshake(node, "admin.example.com")
        with pytest.raises(ssl.SSLError) as unknown:
            ca.handshake(node, "other.example.com")
        assert private.value.args == unknown.value.args
        assert node.run("domains", "add", GATEWAY, "--app", "shop").status == 0
        assert node.client.get("/v1/apps/shop")["urls"][0] == f"{url}/"
