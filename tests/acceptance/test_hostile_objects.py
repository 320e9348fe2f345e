"""Who may put objects reaches no file by their keys (attack 25), and no reader's browser by their bytes (attack 32)."""

from __future__ import annotations

import random
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.acceptance.test_authorization import ask
from tests.acceptance.test_authorization import node as node
from tests.acceptance.test_authorization import tokens as tokens
from tests.e2e.cluster import Daemon

BUCKET = "/v1/buckets/things"
SCRIPT = b"<script>fetch('/v1/status')</script>"


@pytest.fixture(scope="module")
def token(node: Daemon, tokens: dict[str, str]) -> str:
    """For the bucket, which is there."""
    assert ask(node, "PUT", BUCKET, token=tokens["data"]).status == 200
    return tokens["data"]


def test_a_key_is_never_a_path(node: Daemon, token: str, tmp_path: Path) -> None:
    victim = tmp_path / "heron"
    victim.write_bytes(b"the owner's")
    keys = (str(victim), "../" * 12 + str(victim), "../heron", "a/../heron", "heron", "a//heron", ".", "..", "ü" * 512)
    contents = {f"{BUCKET}/{quote(key)}": random.Random(key).randbytes(300_000) for key in keys}
    for path, content in contents.items():
        assert ask(node, "GET", path, token=token).status == 404, path
        assert ask(node, "PUT", path, token=token, body=content).status == 200, path
    assert not list(node.home.parent.rglob("*heron*"))
    for path, content in contents.items():
        assert ask(node, "GET", path, token=token).body == content, path
        assert ask(node, "DELETE", path, token=token).status == 200, path
    assert victim.read_bytes() == b"the owner's"
    for key in ("a%00b", "%ff", "k" * 1025):
        assert ask(node, "PUT", f"{BUCKET}/{key}", token=token, body=b"x").status == 400, key


@pytest.mark.parametrize("media_type", ["text/html", "image/svg+xml", "text/plain"])
def test_a_stored_page_is_served_without_scripts_and_without_the_apis_origin(
    node: Daemon, token: str, media_type: str
) -> None:
    path = f"{BUCKET}/page"
    wishes = {
        "Content-Type": media_type,
        "Content-Disposition": "inline",
        "Content-Security-Policy": "sandbox allow-scripts allow-same-origin",
        "X-Content-Type-Options": "sniff",
    }
    assert ask(node, "PUT", path, token=token, headers=wishes, body=SCRIPT).status == 200
    url = node.client.post("/v1/shares", {"bucket": "things", "key": "page", "life_ms": 3_600_000})["url"]
    for where, proof in ((path, token), (url[url.index("/v1/") :], None)):
        whole = ask(node, "GET", where, token=proof)
        answers = (
            whole,
            ask(node, "HEAD", where, token=proof),
            ask(node, "GET", where, token=proof, headers={"Range": "bytes=0-20"}),
            ask(node, "GET", where, token=proof, headers={"If-None-Match": whole.headers["etag"]}),
        )
        assert whole.body == SCRIPT
        assert [answer.status for answer in answers] == [200, 200, 206, 304]
        for answer in answers:
            assert answer.headers["content-security-policy"] == "sandbox"
            assert answer.headers["x-content-type-options"] == "nosniff"
