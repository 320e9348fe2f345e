"""Secrets are where they are used and nowhere else: no argv, no log, no event, no answer, no file of a home."""

from __future__ import annotations

import base64
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from daemon.client import Client
from daemon.config.home import Home
from mesh.security.invite import decode_token
from tests.e2e import accounts, secret_search
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.signing_client import Reply, request, signed_in

APP = """\
name: keeper
source: ./src
command: python3 app.py
replicas: 2
secrets: [API_KEY]
health: {path: /, interval: 1s}
"""

SOURCE = """\
import os, http.server, pathlib
VALUE = os.environ["API_KEY"]
assert pathlib.Path(os.environ["SECRETS_DIR"], "API_KEY").read_text() == VALUE
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.end_headers(); self.wfile.write(str(len(VALUE)).encode())
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

VALUE = "correct-horse-7f3a9c-battery-staple"


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def test_no_secret_is_found_where_it_is_not_used(mesh: Cluster, tmp_path: Path) -> None:
    first = mesh.add()
    invite = mesh.token(uses=3)
    second = Daemon("n2", first.home.parent / "n2")
    done = second.join(invite)
    assert done.status == 0, done.err
    mesh.nodes.append(second)
    wait_until("both see both", lambda: all(Cluster.alive(node) == 2 for node in mesh.nodes))
    token = first.run("auth", "tokens", "create", "ci", "--scope", "admin").out.strip()
    elsewhere = Client(tmp_path, node=f"http://{first.addresses['http']}", token=token)
    assert elsewhere.get("/v1/status")["node"]["name"] == "n1"
    assert first.run("secrets", "set", "API_KEY", stdin=VALUE + "\n").status == 0
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "app.py").write_text(SOURCE)
    (tmp_path / "app.yaml").write_text(APP)
    deployed = first.run("deploy", "--manifest", str(tmp_path / "app.yaml"))
    assert deployed.status == 0, deployed.err
    assert second.get("keeper")[2] == str(len(VALUE)).encode()

    hidden = {
        "the secret's value": forms(VALUE.encode()),
        "the invite's secret": [*forms(decode_token(invite).secret), invite.encode(), invite[4:].encode()],
        "the API token": forms(token.split("_")[2].encode()),
    }
    assert any(found_in_files(node.home, [b"API_KEY"]) for node in mesh.nodes), "the search finds what is there"
    assert found_in_command_lines([str(first.home).encode()])
    for name, needles in hidden.items():
        assert not found_in_command_lines(needles), name
        for node in mesh.nodes:
            assert not found_in_files(node.home, needles), name
    said = [freecloud(*words, "--json", home=first.home) for words in READS]
    text = "\n".join(done.out + done.err for done in said).encode()
    assert b"API_KEY" in text, "its name is no secret"
    for name, needles in hidden.items():
        assert not any(needle in text for needle in needles), name
    for node in mesh.nodes:
        log = Home(node.home).daemon_log.read_bytes()
        assert not any(needle in log for needles in hidden.values() for needle in needles)


def test_no_credential_of_an_account_is_in_an_error_a_log_or_a_file(mesh: Cluster) -> None:
    first, second = mesh.start(2)
    url = first.run("users", "add", "ada", "--scope", "admin").out.strip()
    assert accounts.choose_password(second, url).status == 200
    session = accounts.sign_in(second, "ada").json
    token, password, changed, mistyped = session["token"], accounts.PASSWORD, "quartz lantern 41", "corrcet horse 77"
    key = request(second, "GET", "/v1/account/totp-key", token=token).json["key"]
    for path, body in (
        ("totp", {"password": password, "key": key, "code": accounts.code_of(key)}),
        ("password", {"password": password, "new_password": changed}),
    ):
        assert request(second, "POST", f"/v1/account/{path}", body, token=token).status == 200
    later = accounts.sign_in(first, "ada", changed, code=accounts.code_of(key, 1), device=session["device"]).json
    unused = first.client.post("/v1/users", {"name": "bob", "scope": "read"})["url"]
    secrets = {
        "the first password": password,
        "the changed password": changed,
        "a mistyped password": mistyped,
        "the used link": url.rpartition(":")[2],
        "the unused link": unused.rpartition(":")[2],
        "the authenticator's key": key,
        "the first session": token.split("_")[2],
        "the second session": later["token"].split("_")[2],
        "the device": later["device"].partition(".")[2],
        "a browser's access token": signed_in(second).token[-32:],
    }
    hidden = {name: text.encode() for name, text in secrets.items()} | {"the key's bytes": base64.b32decode(key)}

    refusals = [
        accounts.choose_password(first, url),
        accounts.choose_password(first, unused + "0"),
        accounts.choose_password(first, unused, changed * 1000),
        accounts.sign_in(first, "ada", mistyped),
        accounts.sign_in(first, "ada", changed),
        accounts.sign_in(first, changed, "ada"),
        *mistakes_of(second, token, changed, mistyped, key),
    ]
    assert [each for each in refusals if not 400 <= each.status < 500] == []
    assert secret_search.found_in((repr(each).encode() for each in refusals), hidden) == set()

    listed = request(first, "GET", "/v1/account", token=later["token"])
    assert len(listed.json["sessions"]) == 2
    wait_until("the last refusal is in the audit log", lambda: "Stop requiring codes" in first.run("audit").out)
    said = [node.run(*words, "--json") for node in mesh.nodes for words in ACCOUNT_READS]
    assert all(done.out for done in said), said
    assert secret_search.found_in([listed.content, *((done.out + done.err).encode() for done in said)], hidden) == set()
    for node in mesh.nodes:
        public = {"the node's address": node.addresses["http"].encode()}
        assert secret_search.found_in(secret_search.files_in(node.home), hidden | public) == set(public)


def mistakes_of(node: Daemon, token: str, password: str, mistyped: str, key: str) -> Iterator[Reply]:
    """Send a signed-in user's secrets in requests that are malformed or wrong."""
    for path, body in (
        ("/v1/sign-in", f'{{"name": "ada", "password": "{password}"'),
        ("/v1/sign-in", {"name": "ada", "password": [password]}),
        ("/v1/sign-in", {"name": "ada", "pasword": password}),
        ("/v1/sign-in/browser", {"name": "ada", "password": password, "public_key": "", "origin": ""}),
        ("/v1/account/password", {"password": mistyped, "new_password": password}),
        ("/v1/account/totp", {"password": password, "key": key + "=", "code": "123456"}),
        ("/v1/account/totp", {"password": password, "key": key, "code": key}),
        ("/v1/account/totp/remove", {"password": mistyped}),
    ):
        yield request(node, "POST", path, body, token=token)
    yield request(node, "POST", "/v1/sign-out", token=token.replace("fct_", "fct_0"))


def test_what_a_daemon_knows_is_in_no_core_file(mesh: Cluster, tmp_path: Path) -> None:
    """Its memory holds the mesh's keys in clear. A service manager allows core files, and Ctrl-\\ writes one."""
    node = Daemon("n1", tmp_path, prefix=("sh", "-c", 'ulimit -S -c unlimited; exec "$@"', "sh"))
    mesh.nodes.append(node)
    assert node.up().status == 0
    limits = Path(f"/proc/{node.pid}/limits").read_text()
    assert re.search(r"^Max core file size +0 ", limits, re.MULTILINE), limits


READS = (
    ("status",),
    ("nodes", "list"),
    ("nodes", "show", "n2"),
    ("apps", "show", "keeper"),
    ("apps", "why", "keeper"),
    ("apps", "logs", "keeper"),
    ("secrets", "list"),
    ("auth", "tokens", "list"),
    ("events",),
    ("jobs",),
    ("doctor",),
)
ACCOUNT_READS = (
    ("audit", "--limit", "500"),
    ("users", "list"),
    ("auth", "tokens", "list"),
    ("secrets", "list"),
    ("events",),
    ("status",),
)


def forms(raw: bytes) -> list[bytes]:
    """The bytes as they are, and as they are usually written."""
    base64_text = base64.b64encode(raw).rstrip(b"=")
    return [raw, raw.hex().encode(), base64_text, base64.urlsafe_b64encode(raw).rstrip(b"=")]


def found_in_command_lines(needles: list[bytes]) -> list[str]:
    found = []
    for folder in Path("/proc").iterdir():
        if folder.name.isdigit():
            try:
                line = (folder / "cmdline").read_bytes()
            except OSError:
                continue  # it has ended
            if any(needle in line for needle in needles):
                found.append(line.decode(errors="replace"))
    return found


def found_in_files(home: Path, needles: list[bytes]) -> list[str]:
    """Files of a home that hold any of these; the app's own source, which names the secret, holds no value."""
    found = []
    for path in home.rglob("*"):
        try:
            content = path.read_bytes() if path.is_file() and not path.is_symlink() else b""
        except OSError:
            continue  # it went away
        if any(needle in content for needle in needles):
            found.append(str(path))
    return found
