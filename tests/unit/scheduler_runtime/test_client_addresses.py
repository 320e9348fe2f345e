"""The address under which a real container sees the clients of its published TCP ports."""

from __future__ import annotations

import ipaddress
from pathlib import Path

import pytest
import trio

from mesh.errors import UnreachableError
from scheduler.containers.client_addresses import IPV6_CLIENTS, seen_address
from scheduler.containers.model import CONTAINER_ADDRESS
from scheduler.ingress.local import open_loopback
from scheduler.ports import ContainerPort
from tests.e2e.images import PORT, Entry
from tests.unit.scheduler_runtime.containers import open_containers

WHO = "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n%s' \"$REMOTE_ADDR\"\n"


@pytest.mark.parametrize("client", ["127.0.0.1", "::ffff:127.0.0.2", "::1", "10.0.2.2", "fd00::1", "fe80::1%eth0"])
def test_loopback_and_the_containers_own_network_are_hidden(client: str) -> None:
    assert seen_address(client) == CONTAINER_ADDRESS


def test_a_public_ipv6_client_does_not_pass_for_a_local_one() -> None:
    one, same, other = map(seen_address, ("2001:db8:0:1::1", "2001:db8:0:1::2", "2001:db8:0:2::1"))
    assert one == same != other
    assert ipaddress.ip_address(one) in IPV6_CLIENTS
    assert not ipaddress.ip_address(one).is_private
    assert seen_address("::ffff:192.0.2.7") == "192.0.2.7"


@pytest.mark.nightly
async def test_a_container_sees_the_client_and_a_closed_port_refuses_at_once(home: Path) -> None:
    async with open_containers(home) as node:
        image_id = await node.unpack(files={"www/cgi-bin": Entry(folder=True, mode=0o755), "www/cgi-bin/who": WHO})
        launch = node.launch(f"httpd -p 0.0.0.0:{PORT} -h /www; echo up; exec sleep 600", {"image_id": image_id})
        await node.start(launch, "up")
        for client in ("192.0.2.7", "2001:db8::1", "127.0.0.1", ""):
            port = ContainerPort(launch.run_folder, PORT, client)
            stream, answer = await open_loopback(port, deadline=trio.current_time() + 30), b""
            await stream.send_all(b"GET /cgi-bin/who HTTP/1.0\r\n\r\n")
            while chunk := await stream.receive_some(4096):
                answer += chunk
            await stream.aclose()
            assert answer.partition(b"\r\n\r\n")[2].decode() == seen_address(client or "127.0.0.1")
        with pytest.raises(UnreachableError, match="refused"):
            await open_loopback(ContainerPort(launch.run_folder, 9, "192.0.2.7"), deadline=trio.current_time() + 30)
