"""What `--public-url` does to a node's ingress, and which mistakes `freecloud up` warns about."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from daemon.config.addresses import own_addresses
from daemon.config.config import load_config
from daemon.documents.status import Addresses
from daemon.edge.gateway.settings import gateway_notices, ingress_config
from mesh.http.limits import GatewayMode

LOCAL = Addresses(mesh="127.0.0.1:6700", http="127.0.0.1:6780", ingress="127.0.0.1:6781", sql="127.0.0.1:6754")
URL = "https://gw.example.com"


@pytest.mark.parametrize(
    ("url", "listeners", "warning"),
    [
        (URL, {}, "--trusted-proxies"),
        (URL, {"https": "0.0.0.0:443"}, ""),
        (URL, {"https": "127.0.0.1:443"}, "use --https 0.0.0.0:443"),
        ("https://11.2.3.4", {"https": "0.0.0.0:443"}, "no certificate for the IP address"),
        (URL + ":6780", {}, "this node's API port"),
        ("http://localhost:6781", {}, "loopback address"),
        ("http://gw.example.com:8080", {}, "use --ingress 0.0.0.0:8080"),
        ("http://gw.example.com", {"ingress": "0.0.0.0:6781"}, "port 80 of gw.example.com must be forwarded"),
        ("http://gw.example.com", {"ingress": "0.0.0.0:80"}, "not encrypted"),
    ],
)
def test_mistakes_are_named(tmp_path: Path, url: str, listeners: Addresses, warning: str) -> None:
    notices = gateway_notices(load_config({"home": tmp_path, "public_url": url}, {}), LOCAL | listeners)
    assert f"{url}/apps/NAME/" in notices[0]
    warnings = [notice for notice in notices if notice.startswith("warning")]
    assert warning in warnings[0] if warning else not warnings


def test_the_url_is_among_the_nodes_addresses(tmp_path: Path) -> None:
    config = load_config({"home": tmp_path, "public_url": URL}, {})
    assert own_addresses(config, LOCAL["mesh"]) == (LOCAL["mesh"], "wss://gw.example.com")


def test_only_a_hosted_node_without_trusted_proxies_takes_private_peers_for_its_edge(tmp_path: Path) -> None:
    def mode(*, hosted: bool, **flags: str) -> GatewayMode | None:
        return ingress_config(replace(load_config({"home": tmp_path, **flags}, {}), hosted=hosted), LOCAL).http.gateway

    assert mode(hosted=False) is None
    assert mode(hosted=False, public_url=URL) == GatewayMode(is_https=True)
    assert mode(hosted=True, public_url=URL) == GatewayMode(is_https=True, private_peers_are_edge=True)
    assert mode(hosted=True, public_url="http://gw.example.com", trusted_proxies="10.0.0.0/8") == GatewayMode()
