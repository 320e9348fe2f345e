"""After a login and a new hosted node, the token and the passphrase are nowhere on the nodes."""

from __future__ import annotations

import base64
import json
import secrets
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import WAIT_S, cluster, wait_until
from tests.e2e.secret_search import files_in, forms_of, found_in, memory_of, record_commands
from tests.providers.double import cloud
from tests.providers.render import RenderDouble


def succeed(node, *words, stdin=""):
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.err
    return (done.out + done.err).encode()


@pytest.mark.parametrize("size", [9, 10, 11, 24])
def test_the_search_finds_each_encoding_at_each_alignment(size):
    secret = secrets.token_bytes(size)
    assert min(map(len, forms_of(secret))) == size, "a shorter form would occur in ciphertext by chance"
    for prefix in (b"", b"a", b"ab"):
        for encode in (bytes, base64.b64encode, base64.urlsafe_b64encode, lambda raw: raw.hex().encode()):
            assert found_in([encode(prefix + secret + b"rest")], {"it": secret, "other": secret[::-1]}) == {"it"}


@pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")
def test_no_credential_reaches_a_node_that_was_neither_unlocked_nor_allowed(tmp_path_factory):
    tmp_path = tmp_path_factory.mktemp("v")  # short enough for the socket in a container's home
    passphrase, planted = secrets.token_urlsafe(24), f"p{secrets.token_hex(12)}"
    recording, commands = record_commands(tmp_path / "recorder")
    with cluster(tmp_path) as mesh, cloud(tmp_path) as providers:
        render = providers.add(RenderDouble)
        credentials = {"FREECLOUD_VAULT_PASSPHRASE": passphrase, "RENDER_API_KEY": render.token}
        mesh.environment = providers.environment() | recording | credentials | {"PLANTED": planted}
        first, second = mesh.start(2, "--zone", planted)
        printed = [
            succeed(first, "auth", "login", "--provider", "render", "--token", "-", stdin=render.token),
            succeed(first, "nodes", "add", "--provider", "render", "--image", "example.test/node", "--no-keeper"),
            succeed(second, "auth", "status", "--json"),
            succeed(second, "vault", "list", "--json"),
        ]
        succeed(first, "invite", "--label", f"planted={planted}")
        assert {request.token for request in render.requests} == {render.token}
        hosted = render.container.running.node
        (hosted.home / "planted").write_bytes(base64.b64encode(f"x{planted}".encode()))
        events = [json.dumps(list(node.client.lines("GET", "/v1/events"))).encode() for node in mesh.nodes]

        # The planted value takes the same ways as a credential would, so finding it shows that the search works.
        wanted = {"token": render.token.encode(), "passphrase": passphrase.encode(), "planted": planted.encode()}
        assert found_in(files_in(tmp_path), wanted) == {"planted"}
        assert found_in(files_in(hosted.home), wanted) == {"planted"}
        assert found_in([commands.read_bytes()], wanted) == {"planted"}
        told = [*events, *printed, *(text.encode() for _, text in render.container.logs)]
        assert found_in(told, wanted | {"event": b"a new credential for render"}) - {"planted"} == {"event"}
        for node in mesh.nodes:
            assert found_in([Path(f"/proc/{node.pid}/environ").read_bytes()], wanted) == {"planted"}
            assert found_in(memory_of(node.pid), wanted) == {"planted"}
        identity = {"identity": render.container.variables["FREECLOUD_IDENTITY"].encode()}
        assert found_in(memory_of(hosted.pid), wanted | identity) - {"planted"} == {"identity"}

        # Unlocking and allowing one node gives the other one nothing, and puts nothing on a disk.
        succeed(first, "vault", "unlock")
        succeed(first, "vault", "allow", "render")
        wait_until("the grant is replicated", lambda: second.client.get("/v1/vault")["entries"][0]["keepers"])
        wanted["key"] = base64.b64decode(first.client.get("/v1/vault/key")["key"])
        assert found_in(memory_of(first.pid), wanted) - {"token"} == {"planted", "key"}
        assert found_in(memory_of(second.pid), wanted) == {"planted"}
        assert found_in(files_in(tmp_path), wanted) == {"planted"}


def test_a_browser_does_not_inherit_the_passphrase(tmp_path):
    browser, seen = tmp_path / "browser", tmp_path / "environment"
    browser.write_text(f"#!/bin/sh\nenv > {seen}\nexit 1\n")
    browser.chmod(0o700)
    script = "import os, cli.browser as b; b.open_privately('http://127.0.0.1/'); print(os.environ[{!r}])"
    variables = {"BROWSER": str(browser), "FREECLOUD_VAULT_PASSPHRASE": "a long passphrase", "PLANTED": "planted"}
    command = [sys.executable, "-c", script.format("FREECLOUD_VAULT_PASSPHRASE")]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=WAIT_S, check=True)
    assert done.stdout == "a long passphrase\n"
    assert found_in([seen.read_bytes()], {"passphrase": b"a long passphrase", "planted": b"PLANTED=planted"}) == {
        "planted"
    }
