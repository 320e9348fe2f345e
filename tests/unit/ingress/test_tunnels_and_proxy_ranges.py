"""A node's real settings at its ingress: exceptions in `--inside`, and ranges in `--trusted-proxies`."""

from contextlib import asynccontextmanager

import pytest
import trio

from daemon.config.config import load_config
from daemon.edge.gateway.settings import ingress_config
from mesh.http.proxies import is_within
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.test_access import OUTSIDE, node_of
from tests.unit.ingress.test_gateway import ask

ADDRESSES = {"ingress": "127.0.0.1:6781"}
DEVICE, OTHER = "127.9.1.3", "127.9.2.3"


@asynccontextmanager
async def node_with(home, events, **flags):
    config = ingress_config(load_config({"home": home, **flags}, {}), ADDRESSES, lambda *event: events.append(event))
    async with node_of(config.inside, trusted_proxies=config.http.trusted_proxies) as field:
        yield field


async def status_from(field, source, **headers):
    async with ClientConnection(await trio.open_tcp_stream("127.0.0.1", field.port, local_address=source)) as client:
        return (await ask(client, "/", f"admin.localhost:{field.port}", **headers)).status


async def test_no_header_makes_an_excepted_tunnel_inside(tmp_path):
    async with node_with(tmp_path, [], inside="private,not:127.0.0.1") as field:
        assert await status_from(field, "127.0.0.1") == 404
        assert await status_from(field, "127.0.0.1", x_forwarded_for=DEVICE) == 404
        assert await status_from(field, DEVICE) == 200


async def test_an_excepted_local_proxy_must_always_name_its_visitor(tmp_path):
    async with node_with(tmp_path, [], inside="private,not:127.0.0.1", trusted_proxies="127.0.0.1") as field:
        assert await status_from(field, "127.0.0.1") == 404
        assert await status_from(field, "127.0.0.1", x_forwarded_for=DEVICE) == 200


@pytest.mark.parametrize(
    ("proxies", "status"), [("127.9.0.0/16", 200), ("127.9.1.0/24", 200), ("127.9.1.0/28", 404), (DEVICE, 404)]
)
async def test_a_range_of_inside_beats_a_range_of_proxies_unless_it_is_wider(tmp_path, proxies, status):
    events = []
    async with node_with(tmp_path, events, inside="private,127.9.1.0/24", trusted_proxies=proxies) as field:
        assert await status_from(field, DEVICE) == status
        assert await status_from(field, DEVICE, x_forwarded_for=OUTSIDE) == 404
        assert await status_from(field, DEVICE, x_forwarded_proto="https") == 404
    assert [kind for kind, _ in events] == ([] if status == 200 else ["ingress.proxy"])


@pytest.mark.parametrize("expose", ["public", "all"])
def test_the_owner_learns_once_that_a_range_of_proxies_has_a_visitor(tmp_path, expose):
    events = []
    config = load_config({"home": tmp_path, "trusted_proxies": "127.9.0.0/16,203.0.113.0/24", "expose": expose}, {})
    inside = ingress_config(config, ADDRESSES, lambda *event: events.append(event)).allow_inside
    assert not any(is_within(each, inside) for each in (OUTSIDE, DEVICE, OTHER))
    ((kind, text),) = events
    assert kind == "ingress.proxy" and f"from {DEVICE} count as outside, because --trusted-proxies has" in text
