"""`auth login`, `logout` and `status` on a real node, with oidc-provider and the doubles of the providers' APIs."""

from __future__ import annotations

import argparse
import shlex
import sys
from dataclasses import dataclass, replace

import pytest

from cli.providers.connect import Connector
from daemon.providers import login_refresh
from daemon.providers.login import check_login, log_in_with_token, open_session
from daemon.providers.login_refresh import force_refresh, now_ms
from daemon.providers.rotation import rotate
from daemon.providers.vault import Vault, create_vault
from mesh.errors import FreecloudError
from scheduler.providers import api
from scheduler.providers.credential import Credential
from scheduler.providers.oauth.polling import DeviceLogin
from scheduler.providers.oauth.server import OAuthServer
from tests.e2e.cluster import WAIT_S, Daemon, cluster, wait_until
from tests.e2e.dialog import dialog
from tests.providers import netlify_tickets
from tests.providers.double import DROP, Cloud, cloud
from tests.providers.fly import FlyDouble
from tests.providers.netlify_tickets import NetlifyWithTickets
from tests.providers.oidc import CLIENT_ID, OidcFront, approve, oidc_provider
from tests.providers.railway import RailwayDouble
from tests.providers.render import RenderDouble
from tests.providers.vercel import VercelDouble

PASSPHRASE = "correct horse battery staple"
PASSPHRASE_VARIABLE = "FREECLOUD_VAULT_PASSPHRASE"
BROWSER = f"{shlex.quote(sys.executable)} -m tests.providers.oidc.browser %s"
URL = r"http://127\.0\.0\.1:\d+/\S+(?=\s)"
SECOND = {"id": "tea-second", "name": "Side project", "email": "owner@example.com", "type": "team"}


@dataclass
class World:
    node: Daemon
    vault: Vault
    cloud: Cloud
    oidc: OidcFront
    monkeypatch: pytest.MonkeyPatch

    def add(self, kind):
        double = self.cloud.add(kind)
        double.accepts = self.oidc.is_live
        self.node.environment |= double.environment()
        for name, value in double.environment().items():
            self.monkeypatch.setenv(name, value)
        return double

    def auth(self, *words, stdin="", status=0):
        done = self.node.run("auth", *words, stdin=stdin)
        assert done.status == status, done.out + done.err
        return done

    def credential(self, provider):
        return self.vault.read(provider).credential

    def change(self, provider, **fields):
        entry = self.vault.read(provider)
        self.vault.write(replace(entry.credential, **fields), entry.revision)

    def expired_login(self):
        """Store a Vercel login whose access token has expired, and return it."""
        self.add(VercelDouble)
        login = DeviceLogin("vercel", CLIENT_ID)
        approve(login.url)
        empty = Credential("vercel", "", 0, "oauth", account="owner", client_id=CLIENT_ID)
        credential = login_refresh.with_grant(empty, login.wait(), now_ms() - 3_600_000)
        return self.vault.write(credential, 0).credential


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with cluster(tmp_path_factory.mktemp("login")) as made, oidc_provider() as upstream:
        (node,) = made.start(1)
        yield node, create_vault(node.client, PASSPHRASE), upstream


@pytest.fixture
def world(mesh, tmp_path, monkeypatch):
    node, vault, upstream = mesh
    monkeypatch.setattr(api, "pause", lambda seconds: None)
    with cloud(tmp_path, run_nodes=False) as made:
        oidc = made.add(OidcFront)
        oidc.upstream = upstream
        node.environment = made.environment() | {PASSPHRASE_VARIABLE: PASSPHRASE, "BROWSER": BROWSER}
        node.environment |= {"SSH_CONNECTION": "", "SSH_TTY": ""}
        for name, value in node.environment.items():
            monkeypatch.setenv(name, value)
        yield World(node, vault, made, oidc, monkeypatch)
    for name in vault.names():
        vault.delete(name, vault.revision(name))


def test_from_an_oauth_login_to_a_call_of_railway_and_a_logout(world):
    railway = world.add(RailwayDouble)
    login = world.auth("login", "--provider", "railway", "--client-id", CLIENT_ID, "--json")
    credential = world.credential("railway")
    assert (login.json["kind"], credential.client_id) == ("oauth", CLIENT_ID)
    assert credential.workspace == login.json["workspace"] != ""
    assert open_session(world.vault, "railway").adapter.find("fc-1a2b3c4d-box") is None
    assert {request.token for request in railway.requests} == {credential.token}

    logout = world.auth("logout", "--json")
    assert logout.json == {"provider": "railway", "revoked": True, "warnings": []}
    assert not world.oidc.is_live(credential.token)
    assert world.vault.read("railway") is None
    files = b"".join(path.read_bytes() for path in world.node.home.rglob("*") if path.is_file())
    for secret in world.oidc.issued:
        assert secret not in login.out + login.err + logout.err
        assert secret.encode() not in files


def test_a_terminal_asks_for_the_provider_the_passphrase_the_token_and_the_workspace(world):
    render = world.add(RenderDouble)
    render.owners.append(SECOND)
    with dialog(world.node, "auth", "login", environment={PASSPHRASE_VARIABLE: ""}) as user:
        user.answer("which provider", "1")
        user.answer("passphrase: ", PASSPHRASE)
        user.expect("dashboard.render.com")
        user.expect("all of your Render workspaces")
        user.answer("Paste", "a-mistyped-token")
        user.expect("wrong, expired or revoked")
        user.answer("Paste", f'"Bearer {render.token}"')
        user.answer("Which Render workspace", "2")
        user.expect("Logged in to Render as owner@example.com, in workspace Side project")
        assert user.finish() == 0
    assert render.token not in user.shown
    assert (world.credential("render").token, world.credential("render").workspace) == (render.token, "tea-second")


@pytest.mark.nightly
def test_over_ssh_the_user_pastes_the_redirected_address(world):
    world.add(RailwayDouble)
    variables = {"SSH_TTY": "/dev/pts/1", "FREECLOUD_RAILWAY_CLIENT_ID": CLIENT_ID}
    with dialog(world.node, "auth", "login", "--provider", "railway", environment=variables) as user:
        redirected = approve(user.expect(URL), redirect=False)
        user.answer("Paste", redirected.replace("state=", "state=x"))
        user.answer("not this login's address", redirected)
        assert user.finish() == 0, user.shown
    assert world.oidc.is_live(world.credential("railway").token)


def test_two_processes_refresh_once(world):
    old = world.expired_login()
    held = world.oidc.hold("POST /token")
    with world.node.begin("auth", "status") as first:
        held.wait()
        with world.node.begin("auth", "status") as second:
            assert "waiting for an earlier refresh" in second.stderr.readline()
            held.released.set()
            assert (first.wait(WAIT_S), second.wait(WAIT_S)) == (0, 0)
    new = world.credential("vercel")
    assert world.oidc.refresh_tokens_sent() == [old.refresh_token]
    assert world.oidc.is_live(new.token)
    assert (new.refresh_claim, new.refresh_token != old.refresh_token) == ("", True)


@pytest.mark.parametrize("was_received", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_a_kill_during_a_refresh(world, monkeypatch, was_received):
    world.expired_login()
    held = world.oidc.hold("POST /token", after=was_received)
    with world.node.begin("auth", "status") as killed:
        held.wait()
        killed.kill()
    assert world.credential("vercel").refresh_claim
    monkeypatch.setattr(login_refresh, "LEASE_S", 0.2)
    if was_received:  # the only working refresh token died with the process
        with pytest.raises(FreecloudError, match="auth login --provider vercel"):
            check_login(world.vault, "vercel")
    else:
        assert check_login(world.vault, "vercel").account
    assert not world.credential("vercel").refresh_claim


@pytest.mark.nightly
def test_a_slow_refresh_keeps_its_claim_beyond_the_lease(world):
    old = world.expired_login()
    held = world.oidc.hold("POST /token")
    with world.node.begin("auth", "status") as first:
        held.wait()
        with world.node.begin("auth", "status") as second:
            assert "waiting for an earlier refresh" in second.stderr.readline()
            last = world.vault.revision("vercel") + login_refresh.LEASE_S / login_refresh.RENEW_S + 2
            wait_until("a lease has passed", lambda: world.vault.revision("vercel") >= last)
            held.released.set()
            assert (first.wait(WAIT_S), second.wait(WAIT_S)) == (0, 0)
    assert world.oidc.refresh_tokens_sent() == [old.refresh_token]


def test_only_invalid_grant_ends_a_login(world, monkeypatch):
    old = world.expired_login()
    world.vault.allow("vercel")
    monkeypatch.setattr(login_refresh, "LEASE_S", 0)
    for status, body in [(503, None), (DROP, None), (401, {"error": "invalid_client"}), (200, b"<html>")]:
        world.oidc.fail("POST /token", status, body=body)
        with pytest.raises(FreecloudError):
            force_refresh(world.vault, "vercel")
        assert replace(world.credential("vercel"), refresh_claim="") == old
    new = force_refresh(world.vault, "vercel")
    assert new.keepers
    assert new.credential.issued_ms > old.issued_ms
    assert world.oidc.is_live(new.credential.token)

    OAuthServer("vercel", CLIENT_ID).revoke(new.credential.refresh_token, "refresh_token")
    world.oidc.requests.clear()
    for attempt in (force_refresh, force_refresh, check_login):
        with pytest.raises(FreecloudError) as caught:
            attempt(world.vault, "vercel")
        assert caught.value.stable_code == "provider.login-expired"
    assert len(world.oidc.refresh_tokens_sent()) == 1
    assert world.vault.read("vercel").keepers == new.keepers


@pytest.mark.nightly
def test_a_token_that_is_still_valid_outlasts_a_failed_refresh(world):
    old = world.expired_login()
    world.change("vercel", expires_ms=now_ms() + 240_000)
    world.oidc.fail("POST /token", 503)
    assert open_session(world.vault, "vercel").adapter.whoami().name
    assert world.oidc.refresh_tokens_sent() == [old.refresh_token]


@pytest.mark.nightly
def test_a_session_follows_a_new_token_and_a_login_keeps_keepers_workspace_and_age(world):
    render = world.add(RenderDouble)
    render.owners.append(SECOND)
    first = log_in_with_token(world.vault, "render", render.token, "side project")
    keepers, session = world.vault.allow("render").keepers, open_session(world.vault, "render")
    assert log_in_with_token(world.vault, "render", render.token).credential == first.credential
    render.tokens = {"another-token"}
    second = log_in_with_token(world.vault, "render", "another-token")
    assert (second.keepers, second.credential.workspace) == (keepers, "tea-second")
    assert session.adapter.whoami().name == "owner@example.com"


@pytest.mark.nightly
def test_a_token_that_cannot_create_tokens_is_not_rotated(world):
    fly = world.add(FlyDouble)
    assert log_in_with_token(world.vault, "fly", fly.add_token("organization")).credential.rotation == "refused"
    assert log_in_with_token(world.vault, "fly", fly.token).credential.rotation == "auto"


@pytest.mark.nightly
def test_a_check_completes_an_entry_that_the_browser_wrote(world):
    render = world.add(RenderDouble)
    world.vault.write(Credential("render", render.token, now_ms(), workspace="My workspace"), 0)
    open_session(world.vault, "render")
    assert (world.credential("render").account, world.credential("render").workspace) == (
        "owner@example.com",
        "tea-first",
    )


def test_the_connector_gives_a_token_to_one_provider_and_stores_it_if_it_can(world, monkeypatch, capsys):
    render, vercel = world.add(RenderDouble), world.add(VercelDouble)

    def connector(**flags):
        return Connector(argparse.Namespace(**{"token": None, "workspace": None, **flags}), world.node.client)

    with monkeypatch.context() as without:
        without.delenv(PASSPHRASE_VARIABLE)
        connect = connector(token=render.token)
        assert not connect("render").is_stored
        assert "this command only" in capsys.readouterr().err
        with pytest.raises(FreecloudError, match="auth login --provider vercel"):
            connect("vercel")
    assert (vercel.requests, world.vault.names()) == ([], [])
    assert connector(token=render.token)("render").is_stored
    assert "process list" in capsys.readouterr().err
    assert connector(workspace="my workspace")("render").adapter.whoami().name == "owner@example.com"
    with pytest.raises(FreecloudError, match="uses workspace My workspace"):
        connector(workspace="Side project")("render")
    with pytest.raises(FreecloudError, match="--no-rotate needs --token"):
        connector(no_rotate=True)("render")
    render.tokens.add("another-render-token")
    assert not connector(token="another-render-token")("render").is_stored
    assert world.credential("render").token == render.token
    assert connector(token=render.token)("render").is_stored


@pytest.mark.nightly
def test_tokens_for_all_five_and_their_status(world):
    doubles = [world.add(kind) for kind in (FlyDouble, NetlifyWithTickets, RailwayDouble, RenderDouble, VercelDouble)]
    for double in doubles:
        done = world.auth("login", "--provider", double.provider, "--token", "-", stdin=f"\ufeff{double.token}\r\n")
        assert "This token can" in done.err
        assert ("--no-rotate" in done.err) == (double.provider in ("fly", "railway", "vercel"))
    assert world.auth("status").out.count("active") == 5
    world.auth("login", "--provider", "vercel", "--token", "-", "--no-rotate", stdin=doubles[4].token)
    assert world.credential("vercel").rotation == "off"
    doubles[3].tokens.clear()
    checks = world.auth("status", "--json", status=1).json["logins"]
    assert [check["code"] for check in checks] == ["", "", "", "provider.unauthorized", ""]
    assert "--provider" in world.auth("logout", status=2).err
    assert "revoke it at https://vercel.com" in world.auth("logout", "--provider", "vercel").err
    assert doubles[4].is_valid(doubles[4].token)


@pytest.mark.nightly
def test_the_device_flow_and_a_second_login_with_the_stored_client(world):
    world.add(VercelDouble)
    with dialog(world.node, "auth", "login", "--provider", "vercel", "--client-id", CLIENT_ID, "--no-browser") as user:
        code, url = user.expect(r"(?<=code is )\S+(?=\s)"), user.expect(URL)
        assert code in url
        approve(url)
        assert user.finish() == 0, user.shown
    first = world.credential("vercel")
    world.auth("login", "--provider", "vercel")
    second = world.credential("vercel")
    assert second.token != first.token
    assert world.oidc.is_live(second.token)
    world.oidc.fail("/token/revoke", 403)
    assert "may still work" in world.auth("logout").err
    assert world.vault.read("vercel") is None


def test_netlify_tickets(world):
    netlify = world.add(NetlifyWithTickets)
    world.node.environment["FREECLOUD_NETLIFY_CLIENT_ID"] = netlify_tickets.CLIENT_ID
    assert world.auth("login", "--provider", "netlify", "--json").json["kind"] == "oauth"
    assert world.credential("netlify").token in netlify.tokens - {netlify.token}


@pytest.mark.nightly
def test_a_failed_login_changes_nothing(world):
    render, netlify = world.add(RenderDouble), world.add(NetlifyWithTickets)
    netlify.denies = True
    for words, status, says in [
        ([], 2, "--provider"),
        (["--provider", "heroku"], 2, "render, railway"),
        (["--provider", "railway"], 2, "--client-id"),
        (["--provider", "render", "--client-id", "x"], 2, "no OAuth"),
        (["--provider", "render", "--token", "-"], 2, "empty"),
        (["--provider", "render", "--token", ""], 2, "empty"),
        (["--provider", "render", "--token", "wrong-token"], 4, "wrong, expired or revoked"),
        (["--provider", "render", "--token", render.token, "--workspace", "other"], 2, "My workspace (tea-first)"),
        (["--provider", "netlify", "--client-id", "unknown"], 1, "no OAuth application"),
        (["--provider", "netlify", "--client-id", netlify_tickets.CLIENT_ID], 4, "denied"),
    ]:
        assert says in world.auth("login", *words, status=status).err
    for words, question in [([], "26781/callback"), (["--client-id", CLIENT_ID, "--no-browser"], "Paste")]:
        with dialog(world.node, "auth", "login", "--provider", "railway", *words) as user:
            user.expect(question)
            user.type("\x03")
            assert user.finish() != 0
        assert "Traceback" not in user.shown
    assert world.vault.names() == []
    assert "not logged in" in world.auth("logout", status=3).err
    assert world.auth("status", "--json").json == {"logins": []}


@pytest.mark.nightly
def test_another_workspace_and_a_logout_warn_about_sites(world, tmp_path):
    netlify = world.add(NetlifyWithTickets)
    netlify.teams.append({"id": "5a1f00000000000000000002", "slug": "second", "name": "Second"})
    folder = tmp_path / "blog"
    folder.mkdir()
    (folder / "index.html").write_text("hello")
    with dialog(world.node, "deploy", str(folder), "--provider", "netlify") as user:
        user.answer("Log in now", "")
        user.answer("Paste", netlify.token)
        user.answer("Which Netlify workspace", "1")
        assert user.finish() == 0, user.shown
    words = ["login", "--provider", "netlify", "--token", "-", "--json"]
    assert world.auth(*words, stdin=netlify.token).json["warnings"] == []
    (warning,) = world.auth(*words, "--workspace", "second", stdin=netlify.token).json["warnings"]
    assert "site blog" in warning
    assert "still at Netlify: site blog" in world.auth("logout").err


@pytest.mark.nightly
def test_a_first_token_is_used_once_if_the_user_declines_the_vault_and_a_bad_one_creates_none(world, tmp_path):
    netlify = world.add(NetlifyWithTickets)
    (tmp_path / "blog").mkdir()
    (tmp_path / "blog" / "index.html").write_text("hello")
    with cluster(tmp_path / "fresh") as fresh:
        (node,) = fresh.start(1)
        node.environment = dict(world.node.environment)
        assert node.run("auth", "login", "--provider", "netlify", "--token", "wrong-token").status == 4
        words = ["deploy", str(tmp_path / "blog"), "--provider", "netlify", "--token", "-"]
        with dialog(node, *words, environment={PASSPHRASE_VARIABLE: ""}) as user:
            user.answer("Paste", netlify.token)
            user.answer("Create it now", "n")
            user.expect("this command only")
            assert user.finish() == 0, user.shown
        assert not node.client.get("/v1/vault")["exists"]
        assert node.run("auth", "login", "--provider", "netlify", "--token", "-", stdin=netlify.token).status == 0


@pytest.mark.nightly
def test_a_logout_revokes_a_rotated_token_and_removes_a_login_that_nodes_use(world):
    vercel, render = world.add(VercelDouble), world.add(RenderDouble)
    log_in_with_token(world.vault, "vercel", vercel.token)
    rotate(world.vault, "vercel", progress=print)
    rotated = world.credential("vercel").token
    assert rotated != vercel.token
    assert world.auth("logout", "--json").json == {"provider": "vercel", "revoked": True, "warnings": []}
    assert not vercel.is_valid(rotated)

    words = ["nodes", "add", "--name", "box", "--provider", "render", "--image", "registry.example.com/freecloud:1"]
    log_in_with_token(world.vault, "render", render.token)
    held = render.hold("POST /v1/services")
    with world.node.begin(*words) as adding:
        held.wait()
        adding.kill()
    assert "still at Render: node box" in world.auth("logout").err
