"""User accounts on real daemons: links, passwords, codes, sessions, removal, guessing and backups."""

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.accounts.guesses import SUSPECT_AFTER
from daemon.api.accounts.users import USERS_MAX
from daemon.client import Client
from daemon.client_websocket import open_websocket
from mesh.errors import FreecloudError
from tests.e2e.accounts import PASSWORD, add_user, choose_password, code_of, sign_in
from tests.e2e.cluster import WAIT_S, Cluster, cluster, freecloud, wait_until
from tests.e2e.signing_client import SigningClient, origin_of, request
from tests.tools.schema_check import misfits_printed

WRONG = (403, "auth.wrong-login")
ENDED = (401, "token")


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        made.start(2)
        yield made


def test_a_user_signs_in_at_any_node_until_a_reset_or_a_removal(mesh: Cluster) -> None:
    first, second = mesh.nodes
    url = first.run("users", "add", "Ada", "--scope", "admin").out.strip()
    assert sign_in(first, "ada", "").refusal == WRONG
    assert choose_password(second, url, "short").refusal == (400, "auth.weak-password")
    assert choose_password(second, url).json == {"name": "ada"}
    assert choose_password(first, url, "another long password").refusal == (403, "auth.link")
    session = sign_in(first, " ADA ", client="cli", label="<b>laptop</b>").json
    assert (session["user"], session["scope"]) == ("ada", "admin")
    token = session["token"]

    key = request(first, "GET", "/v1/account/totp-key", token=token).json["key"]
    wanted = {"password": PASSWORD, "key": key, "code": code_of(key)}
    assert request(first, "POST", "/v1/account/totp", wanted, token=token).status == 200
    assert sign_in(second, "ada").refusal == (403, "auth.code-needed")
    assert sign_in(second, "ada", code=wanted["code"]).refusal == WRONG
    other = sign_in(second, "ada", code=(code := code_of(key, 1))).json["token"]
    assert sign_in(first, "ada", code=code).refusal == WRONG

    own = request(second, "GET", "/v1/account", token=token).json
    assert [each["name"] for each in own["sessions"]] == ["<b>laptop</b>", "API client"]
    assert request(first, "DELETE", f"/v1/account/sessions/{own['sessions'][1]['id']}", token=token).status == 200
    assert request(first, "GET", "/v1/status", token=other).refusal == ENDED

    wanted = {"name": "ci", "scopes": ["admin"], "life_ms": 3_600_000}
    made = request(first, "POST", "/v1/tokens", wanted, token=token).json["token"]
    grandchild = request(first, "POST", "/v1/tokens", wanted, token=made).json["token"]
    assert request(first, "GET", "/v1/account", token=made).status == 400
    used, unused = (request(first, "POST", "/v1/sign-in-links", {}, token=token).json["url"] for _ in range(2))
    browser = SigningClient(first)
    assert browser.redeem(used.partition("#code=")[2]).status == 200
    url = second.run("users", "reset", "ada", "--json").json["url"]
    mesh.wait_applied()
    for node in mesh.nodes:
        for each in (token, made, grandchild, browser.token):
            assert request(node, "GET", "/v1/status", token=each).refusal == ENDED
    assert SigningClient(first).redeem(unused.partition("#code=")[2]).refusal == (403, "sign-in.code")
    assert sign_in(first, "ada").refusal == WRONG

    assert choose_password(first, url).status == 200
    token = sign_in(first, "ada").json["token"]
    assert first.run("users", "list").out.splitlines()[1].split()[:5] == ["ada", "admin", "active", "off", "1"]
    assert "API client (user ada)" in first.run("auth", "tokens", "list").out
    assert first.run("users", "remove", "ada").status == 0
    assert request(first, "GET", "/v1/status", token=token).refusal == ENDED
    log = first.run("audit", "--json").out
    assert all(text in log for text in ("POST /v1/sign-in", "user 'ada'", "auth.wrong-login"))
    assert not any(secret in log for secret in (PASSWORD, key, token, url.partition("ada:")[2]))


def test_a_removed_admin_cannot_return_by_an_invite_a_link_or_an_open_request(mesh: Cluster) -> None:
    first, second = mesh.nodes
    add_user(first, "leaver", scope="admin")
    token = sign_in(second, "leaver").json["token"]
    client = Client(Path(), node=origin_of(second), token=token)
    invite = client.post("/v1/invites", {"uses": 1, "life_ms": 3_600_000})["token"]
    used, unused = (client.post("/v1/users", {"name": name, "scope": "read"})["url"] for name in ("stays", "spare"))
    assert choose_password(first, used).status == 200
    assert SigningClient(second).redeem(client.post("/v1/sign-in-links")["url"].partition("#code=")[2]).status == 200
    assert "of user 'leaver'" in second.client.get("/v1/audit", who="leaver", kind="sign-in")["entries"][0]["who"]

    def slow_body() -> Iterator[bytes]:
        yield b'{"value": '
        wait_until("the request has begun", lambda: second.client.get("/v1/audit", search="LATE")["entries"])
        first.client.delete("/v1/users/leaver", keep="user:stays")
        mesh.wait_applied()
        yield b'"x"}'

    assert request(second, "PUT", "/v1/secrets/LATE", slow_body(), token=token).refusal == ENDED
    assert choose_password(first, unused).refusal == (403, "auth.link")
    states = {user["name"]: user["state"] for user in first.client.get("/v1/users")["users"]}
    assert (states["stays"], states["spare"]) == ("active", "link-expired")
    with scratch() as folder, cluster(folder) as other:
        assert "revoked" in other.new_node("n9").join(invite).err


@pytest.mark.nightly
def test_a_user_for_one_app_reaches_only_it_and_a_removal_ends_a_terminal(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes
    (tmp_path / "app.yaml").write_text("name: web\ncommand: python3 -m http.server $PORT\n")
    assert first.run("deploy", str(tmp_path)).status == 0
    add_user(first, "limited", app="web")
    add_user(first, "boss", scope="admin")
    token, boss = (sign_in(second, name).json["token"] for name in ("limited", "boss"))
    for path, status in (("apps/web", 200), ("account", 200), ("status", 403), ("users", 403), ("tokens", 403)):
        assert request(second, "GET", f"/v1/{path}", token=token).status == status, path
    assert request(second, "DELETE", f"/v1/account/sessions/{boss.split('_')[1]}", token=token).status == 404

    with closing(open_websocket(Client(Path(), node=origin_of(second), token=boss), "/v1/apps/web/exec")) as terminal:
        terminal.send(json.dumps({"command": ["cat"]}))
        assert json.loads(terminal.receive())["type"] == "started"
        body = {"command": ["sh", "-c", "echo begun; sleep 3600"]}
        silent = Client(Path(), node=origin_of(second), token=boss).lines(
            "POST", "/v1/apps/web/exec", body=body, timeout=WAIT_S
        )
        next(line for line in silent if "begun" in str(line))
        first.client.delete("/v1/users/boss")
        assert json.loads(terminal.receive())["problem"]["code"] == "token"
        with pytest.raises(FreecloudError, match="API token"):
            next(silent)
    assert "removed user limited" in first.run("apps", "remove", "web").out
    assert sign_in(second, "limited").refusal == WRONG


@pytest.mark.nightly
def test_a_user_and_a_token_get_each_named_app_and_lose_a_removed_one(mesh: Cluster, tmp_path: Path) -> None:
    first, second = mesh.nodes

    def deploy(name: str) -> None:
        (tmp_path / "app.yaml").write_text(f"name: {name}\nruntime: static\nreplicas: 0\n")
        assert first.run("deploy", str(tmp_path), "--name", name).status == 0

    def reached(token: str) -> list[str]:
        mesh.wait_applied()
        return [app for app in apps if request(second, "GET", f"/v1/apps/{app}", token=token).status == 200]

    apps, flags = ("books", "calendar", "payroll"), ("--app", "calendar", "--app", "books")
    for app in apps:
        deploy(app)
    assert "app 'typo' not found" in first.run("users", "add", "guest", *flags, "--app", "typo").err
    choose_password(first, first.run("users", "add", "guest", *flags).out.strip())
    assert "app books, app calendar" in first.run("users", "list").out
    session = sign_in(first, "guest").json
    tokens = [session["token"], first.run("auth", "tokens", "create", "both", *flags).out.strip()]
    assert [session["apps"], *map(reached, tokens)] == [["books", "calendar"]] * 3

    first.client.delete("/v1/apps/books")
    deploy("books")
    tokens.append(sign_in(first, "guest").json["token"])
    assert list(map(reached, tokens)) == [["calendar"]] * 3
    for app in apps:
        first.client.delete(f"/v1/apps/{app}")
    assert [request(first, "GET", "/v1/apps", token=token).refusal for token in tokens] == [ENDED] * 3
    assert "guest" not in first.run("users", "list").out


def test_a_new_password_ends_the_other_sessions_and_signing_out_ends_this_one(mesh: Cluster) -> None:
    node = mesh.nodes[0]
    add_user(node, "eve", scope="admin")
    token, other = (sign_in(node, "eve").json["token"] for _ in range(2))
    browser, link = SigningClient(node), request(node, "POST", "/v1/sign-in-links", {}, token=other).json["url"]
    assert browser.redeem(link.partition("#code=")[2]).status == 200
    remote = {"FREECLOUD_TOKEN": token}
    flags = ("--json", "--node", origin_of(node))
    spare = sign_in(node, "eve").json["token"].split("_")[1]
    for name, words in (("users sessions", ()), ("users end-session", (spare,))):
        done = freecloud(*name.split(), *words, *flags, extra=remote)
        assert spare in done.out, done
        assert not misfits_printed(name, done.out)
    wanted = {"password": "not the password", "new_password": "crème brûlée à deux"}
    assert request(node, "POST", "/v1/account/password", wanted, token=token).refusal == WRONG
    assert request(node, "POST", "/v1/account/password", wanted | {"password": PASSWORD}, token=token).status == 200
    assert [request(node, "GET", "/v1/status", token=each).refusal for each in (other, browser.token)] == [ENDED] * 2
    assert sign_in(node, "eve", "cre\u0300me bru\u0302le\u0301e a\u0300 deux").status == 200
    assert request(node, "POST", "/v1/sign-out", token=token).status == 200
    assert request(node, "GET", "/v1/status", token=token).refusal == ENDED


@pytest.mark.nightly
def test_guesses_are_throttled_alike_for_all_names_and_the_owner_still_gets_in(mesh: Cluster) -> None:
    node = mesh.nodes[0]
    add_user(node, "owner", scope="admin")
    device = sign_in(node, "owner").json["device"]
    real, absent = ([sign_in(node, name, "a guess", source="127.0.0.2") for _ in range(6)] for name in ("owner", "x"))
    assert [each.refusal for each in real] == [WRONG] * 5 + [(429, "auth.throttled")]
    assert [each.json | {"hint": ""} for each in real] == [each.json | {"hint": ""} for each in absent]
    assert sign_in(node, "owner", source="127.0.0.2", device=device).status == 200

    with ThreadPoolExecutor(48) as pool:
        flood = [pool.submit(sign_in, node, f"n{number}", source="127.0.0.3") for number in range(200)]
        flood[0].result()
        assert sign_in(node, "owner", source="127.0.0.4").status == 200
        assert node.status()["node"]
        assert set(Counter(each.result().refusal for each in flood)) == {WRONG, (429, "auth.throttled")}


@pytest.mark.nightly
def test_invalid_links_count_as_failures_of_their_address(mesh: Cluster) -> None:
    node, wrong = mesh.nodes[1], {"link": "nobody:0", "password": PASSWORD}
    for _ in range(SUSPECT_AFTER):
        assert request(node, "POST", "/v1/sign-in/password", wrong, source="127.0.0.5").refusal == (403, "auth.link")
    assert [sign_in(node, "y", source="127.0.0.5").refusal for _ in range(2)] == [WRONG, (429, "auth.throttled")]


@pytest.mark.nightly
def test_a_backup_has_the_accounts_and_their_tokens_but_no_session_or_link(mesh: Cluster, tmp_path: Path) -> None:
    node = mesh.nodes[0]
    add_user(node, "saved", scope="admin")
    session = sign_in(node, "saved").json["token"]
    wanted = {"name": "ci", "scopes": ["read"], "life_ms": 3_600_000}
    token = request(node, "POST", "/v1/tokens", wanted, token=session).json["token"]
    url = node.client.post("/v1/users", {"name": "invited", "scope": "read"})["url"]
    (key := tmp_path / "passphrase").write_text("correct horse battery staple")
    key.chmod(0o600)
    assert node.run("backup", "create", str(tmp_path / "backup"), "--passphrase-file", str(key)).status == 0
    with scratch() as folder, cluster(folder) as other:
        (restored,) = other.start(1)
        done = restored.run("backup", "restore", str(tmp_path / "backup"), "--passphrase-file", str(key))
        assert done.status == 0, done.err
        assert sign_in(restored, "saved").status == 200
        assert request(restored, "GET", "/v1/status", token=session).refusal == ENDED
        assert choose_password(restored, url).refusal == (403, "auth.link")
        assert request(restored, "GET", "/v1/session", token=token).json["user"] == "saved"
        restored.client.delete("/v1/users/saved")
        assert request(restored, "GET", "/v1/session", token=token).refusal == ENDED


@pytest.mark.nightly
def test_the_number_of_users_is_limited(mesh: Cluster) -> None:
    client = mesh.nodes[0].client
    names = [f"user{number}" for number in range(USERS_MAX - len(client.get("/v1/users")["users"]))]
    for name in names:
        client.post("/v1/users", {"name": name, "scope": "read"})
    with pytest.raises(FreecloudError) as refusal:
        client.post("/v1/users", {"name": "one-more", "scope": "read"})
    assert refusal.value.stable_code == "limit.users"
    for name in names:
        client.delete(f"/v1/users/{name}")
