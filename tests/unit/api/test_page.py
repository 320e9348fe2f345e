"""Serving the dashboard's files."""

import random

import httpx
import pytest
from starlette.requests import Request

from daemon.dashboard.page import Page
from mesh.errors import MissingError

SCRIPT = random.Random(1).randbytes(150_000).hex().encode()


@pytest.fixture
def client(tmp_path):
    (tmp_path / "assets").mkdir()
    (tmp_path / "index.html").write_text("<!doctype html>")
    (tmp_path / "assets" / "dashboard.js").write_bytes(SCRIPT)
    page = Page(tmp_path)

    async def application(scope, receive, send):
        await (await page.respond(Request(scope, receive)))(scope, receive, send)

    return httpx.AsyncClient(transport=httpx.ASGITransport(application), base_url="http://localhost")


@pytest.mark.parametrize(
    ("accepted", "coding"), [("br, gzip", "gzip"), ("GZIP; q=0.5", "gzip"), ("gzip;q=0.0", None), ("identity", None)]
)
async def test_a_file_is_compressed_if_the_client_accepts_that(client, accepted, coding):
    response = await client.get("/assets/dashboard.js", headers={"Accept-Encoding": accepted})
    assert (response.content, response.headers.get("content-encoding")) == (SCRIPT, coding)
    assert int(response.headers["content-length"]) == response.num_bytes_downloaded
    assert response.headers["content-type"] == "text/javascript; charset=utf-8"


async def test_a_browser_revalidates_and_gets_a_new_build(client, tmp_path):
    first = await client.get("/")
    assert first.headers["cache-control"] == "no-cache"
    assert (first.headers["x-content-type-options"], first.headers["referrer-policy"]) == ("nosniff", "no-referrer")
    cached = {"If-None-Match": f'"other", W/{first.headers["etag"]}'}
    assert (await client.get("/", headers=cached)).status_code == 304
    (tmp_path / "index.html").write_text("<!doctype html>new")
    assert (await client.get("/", headers=cached)).text == "<!doctype html>new"


@pytest.mark.parametrize("name", ["", "%2E%2E", "..%2Findex.html", "a%00.js", "missing.js", "a" * 300])
async def test_nothing_but_an_asset_is_found(client, name):
    with pytest.raises(MissingError, match="no such file"):
        await client.get(f"/assets/{name}")


async def test_a_missing_build_is_explained(client, tmp_path):
    (tmp_path / "index.html").unlink()
    with pytest.raises(MissingError, match="make page"):
        await client.get("/")


async def test_only_the_vault_worker_may_compile_webassembly(client, tmp_path):
    (tmp_path / "assets" / "vault-worker.js").write_text("")
    page, script, worker = [
        (await client.get(path)).headers["content-security-policy"]
        for path in ("/", "/assets/dashboard.js", "/assets/vault-worker.js")
    ]
    assert "eval" not in page + script
    assert worker == "default-src 'none'; script-src 'wasm-unsafe-eval'"
