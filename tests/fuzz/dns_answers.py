"""The answers of Cloudflare and DuckDNS. Each line is a status and a body; the last one repeats. Nothing is sent."""

from __future__ import annotations

import json
from dataclasses import asdict
from itertools import chain, repeat
from unittest.mock import patch

import httpx

from daemon.apps.dns import child, jobs, provider
from daemon.apps.dns.names import CLOUDFLARE, DUCKDNS, DnsName, Login

TOKEN, NAME = "a-token-that-stays-secret", "home.example.com"
AT_CLOUDFLARE = DnsName(NAME, Login(CLOUDFLARE, TOKEN))
TASKS = (
    *((action, AT_CLOUDFLARE) for action in (jobs.INSPECT, jobs.PUBLISH, jobs.TAKE_OVER)),
    (jobs.TAKE_OVER, DnsName("home.duckdns.org", Login(DUCKDNS, TOKEN))),
)
"""The other tasks also query name servers."""


def _page(*items: dict[str, object], pages: int = 1) -> bytes:
    return b"200 " + json.dumps({"success": True, "result": items, "result_info": {"total_pages": pages}}).encode()


def _record(kind: str, content: str, **more: object) -> dict[str, object]:
    return {"id": "1", "name": NAME, "type": kind, "content": content, "ttl": 300, **more}


ZONE = _page({"id": "z", "name": NAME, "status": "active"}) + b"\n"
EXAMPLES = (
    ZONE + _page(_record("A", "192.0.2.7"), _record("AAAA", "2001:db8::1", proxied=True)),
    ZONE + _page(_record("CNAME", "example.net"), _record("TXT", '"a"')),
    *(_page(pages=pages) for pages in (1, 99)),
    *(b'%d {"errors": [{"code": %d, "message": "bad TOKEN"}]}' % each for each in ((400, 6003), (404, 7003))),
    *(rb"200 OK\n192.0.2.7\n2001:db8::1\nUPDATED", b"200 KO", b"429 ", b"503 "),
)
WORDS = (b"TOKEN", b"null", b"[]", b"{}", b"[", b'"', b"1e999", b"true", b"\\ud800", b"\\u001b", b"\\n", b"\n200 ")
PARSERS = {
    "daemon/apps/dns/cloudflare.py": "add_text name_servers",
    "daemon/apps/dns/duckdns.py": "name_servers _ask _resolved",
    "daemon/apps/dns/provider.py": "",
}


def _response(line: bytes) -> httpx.Response:
    status, _, body = line.partition(b" ")
    body = body.replace(b"TOKEN", TOKEN.encode())
    body = body if body.startswith(b"{") else body.replace(b"\\n", b"\n")
    return httpx.Response(int(status) if len(status) == 3 and status.isdigit() else 200, stream=httpx.ByteStream(body))


def parse(raw: bytes) -> None:
    """Check that each task ends with an outcome that is safe to store and to show."""
    lines = raw.split(b"\n")
    for action, name in TASKS:
        answers = map(_response, chain(lines, repeat(lines[-1])))
        transport = httpx.MockTransport(lambda _, answers=answers: next(answers))
        with patch.object(provider, "http_client", lambda _, transport=transport: httpx.Client(transport=transport)):
            outcome = child.perform(action, name, ["192.0.2.7"], 0.0)
        json.dumps(asdict(outcome), ensure_ascii=False).encode()
        for text in (outcome.problem, outcome.hint, *outcome.records):
            assert text.isprintable() and len(text) < 500
        assert TOKEN not in outcome.problem
