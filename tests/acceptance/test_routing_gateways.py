"""An untrusted gateway, which is told neither access rules nor paths, gets around none of them."""

import pytest

from tests.acceptance.shared.test_app_routing import ok, visit
from tests.acceptance.test_domains import deploy
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.acceptance.test_untrusted_apps import add_untrusted
from tests.e2e.cluster import Cluster, wait_until
from tests.e2e.engine import free_port

AT_GATEWAY = "public: true\nuntrusted: true\nconstraints: {place: far}\ndomains: [shop.example]"


@pytest.mark.nightly
def test_an_untrusted_gateway_leaves_the_rules_to_a_trusted_node(mesh: Cluster) -> None:
    (node,), address = mesh.start(1), f"127.0.0.1:{free_port()}"
    gateway = add_untrusted(mesh, "--ingress", address, "--public-url", f"http://{address}")

    def answers(status: int, host: str, path: str = "/", password: str | None = None) -> None:
        wait_until(f"{host}{path} gets {status}", lambda: visit(gateway, host, path, password)[0] == status)

    assert deploy(node, "shop", AT_GATEWAY).status == 0
    answers(200, "shop.example")

    assert deploy(node, "admin", "domains: [shop.example/admin]").status == 0
    answers(404, "shop.example", "/admin/")
    answers(200, "shop.example")
    ok(node, "domains", "add", "www.shop.example", "--redirect", "shop.example")
    answers(308, "www.shop.example")

    ok(node, "secrets", "set", "KEY", stdin="sesame")
    ok(node, "apps", "set", "shop", "http.password=KEY")
    for host, path in (("shop.example", "/"), ("shop.localhost", "/"), (address, "/apps/shop/")):
        answers(200, host, path, "sesame")
        answers(401, host, path)
    ok(node, "apps", "set", "shop", "http.allow=127.0.0.1")
    answers(403, address, "/apps/shop/", "sesame")
    assert [each["node"] for each in node.client.get("/v1/apps/shop")["placed"]] == ["far"]
