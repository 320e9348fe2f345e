"""Paths and queries that a client did not percent-encode reach the app byte for byte."""

from __future__ import annotations

import pytest

from mesh.http.head import parse_request_head
from mesh.http.limits import DEFAULT_LIMITS
from mesh.http.messages import HttpRefused
from tests.unit.ingress.replicas import field_of, read_request, table_of, target_of

RAW = [
    "/?q=café".encode(),
    "/日本/voilà".encode(),
    b"/caf\xe9?q=\xff",
    b'/?filter={"a":[1]}',
    b'/{id}/"x"/<y>/`z`/a\\b?q=<b>',
    b"/%C3%A9\xc3\xa9?share=100%",
]


async def send(target: bytes) -> tuple[bytes, list[bytes]]:
    """Return the status code, and the request lines that reached the app."""
    lines = []

    async def replica(stream):
        lines.append((await read_request(stream)).partition(b"\r\n")[0])
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    async with field_of() as field, await field.connect() as stream:
        await field.raw_replica(target_of("web-1"), replica)
        field.ingress.set_routes(table_of(target_of("web-1")))
        await stream.send_all(b"GET /apps/web%b HTTP/1.1\r\nHost: node\r\n\r\n" % target)
        return (await read_request(stream)).split()[1], lines


@pytest.mark.parametrize("target", RAW)
async def test_raw_bytes_reach_the_app_unchanged(target):
    assert await send(target) == (b"200", [b"GET %b HTTP/1.1" % target])


@pytest.mark.parametrize("byte", [b"\0", b"\t", b"\n", b"\r", b"\x0b", b"\x1b", b"\x7f", b" ", b"#"])
async def test_control_characters_spaces_and_fragments_are_refused(byte):
    assert await send(b"/?q=\xc3\xa9%bx" % byte) == (b"400", [])


async def test_a_broken_escape_in_the_path_is_refused():
    assert await send(b"/100%") == (b"400", [])


@pytest.mark.parametrize("target", RAW)
def test_the_nodes_own_servers_still_require_percent_encoding(target):
    with pytest.raises(HttpRefused, match="percent-encoded"):
        parse_request_head(b"GET %b HTTP/1.1\r\nHost: node\r\n\r\n" % target, DEFAULT_LIMITS)
