"""Deploys from Git on three real nodes, against `git http-backend`."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import httpx
import pytest

from bench.etcd import free_port
from bench.meshes import scratch
from daemon.client import Client
from daemon.config.home import Home
from tests.e2e.cluster import cluster, freecloud, wait_until
from tests.e2e.git_server import AUTHOR, TOKEN, git_server
from tests.e2e.signing_client import origin_of
from tests.tools.schema_check import misfits_printed

SUBJECT = "Say <b>one</b> \x1b[31m; $(true)"
POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 12345\n"
SSHD = Path("/usr/sbin/sshd")


@pytest.fixture(scope="module")
def server():
    with scratch() as folder, git_server(folder) as made:
        yield made


@pytest.fixture(scope="module")
def other_server():
    with scratch() as folder, git_server(folder) as made:
        yield made


@pytest.fixture(scope="module")
def ssh_port():
    return free_port()


@pytest.fixture(scope="module")
def mesh(server, other_server, ssh_port):
    with scratch() as folder, cluster(folder) as made:
        for name in ("n1", "n2", "n3"):
            (folder / name).mkdir(mode=0o711)
            (folder / name / "freecloud.toml").write_text("[limits]\nalert_after_s = 1\narchive_mib = 2\n")
        made.start(3, "--local-git-hosts", f"{server.host},{other_server.host},127.0.0.1:{ssh_port}")
        yield made


@pytest.fixture
def node(mesh):
    """A node that does not lead. Each test removes its apps."""
    leader = mesh.leader()
    yield (follower := next(each for each in mesh.nodes if each is not leader))
    for app in follower.client.get("/v1/apps")["apps"]:
        if "main_app" not in app:
            follower.client.delete(f"/v1/apps/{app['name']}")


def ok(node, *words, stdin=""):
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.err
    return done.out


def printed(node, command, *words, stdin=""):
    """Run a command with --json, and check its output against its schema."""
    out = ok(node, *command.split(), *words, "--json", stdin=stdin)
    assert not misfits_printed(command, out)
    return json.loads(out.splitlines()[-1])


def refused(node, *words):
    done = node.run(*words)
    assert done.status != 0
    return done.err


def site(name, more=""):
    return {"app.yaml": f"name: {name}\nruntime: static\n{more}", "index.html": "one"}


def serves(node, app, text):
    wait_until(f"{app} serves {text}", lambda: node.get(app)[2] == text.encode())


def branch(node, app):
    return node.client.get(f"/v1/apps/{app}/follow")


def notify(node, app, headers=None):
    """Send a webhook, by default signed as GitHub does."""
    webhook, body = branch(node, app)["webhook"], b'{"ref": "refs/heads/main"}'
    signature = hmac.new(webhook["secret"].encode(), body, hashlib.sha256).hexdigest()
    headers = {"X-Hub-Signature-256": f"sha256={signature}"} if headers is None else headers
    return httpx.post(webhook["url"], content=body, headers=headers, trust_env=False)


def check_signing_token(node, app):
    """Store a signing token, and send webhooks that are signed as GitLab does."""
    key = os.urandom(32)
    token = "whsec_" + base64.b64encode(key).decode()
    signature = base64.b64encode(hmac.digest(key, b'one.1700000000.{"ref": "refs/heads/main"}', "sha256")).decode()
    headers = {"webhook-id": "one", "webhook-timestamp": "1700000000", "webhook-signature": f"v1,b2xk v1,{signature}"}
    assert "--signing-token" in notify(node, app, headers).text
    assert notify(node, app, headers | {"X-Gitlab-Token": branch(node, app)["webhook"]["secret"]}).is_success
    wrong = node.run("git", "set", app, "--signing-token", stdin=token[:-2])
    assert "invalid signing token" in wrong.err and token[:-2] not in wrong.err
    printed(node, "git set", app, "--signing-token", stdin=token + "\r\n")
    assert notify(node, app, headers).is_success
    assert notify(node, app, headers | {"webhook-id": "two"}).status_code == 403


def handled(node, app, commit, state):
    """Wait until a commit has reached this state, and return its record."""

    def reached():
        last = branch(node, app)["last"]
        return last if (last["commit"], last["state"]) == (commit, state) else None

    return wait_until(f"commit {commit[:12]} is {state}", reached)


def pushed(node, app, commit, state):
    assert notify(node, app).status_code == 200
    return handled(node, app, commit, state)


def releases(node, app):
    return node.client.get(f"/v1/apps/{app}/releases")["releases"]


def test_a_private_repository_is_deployed_followed_and_rolled_back(mesh, node, server):
    repository = server.repository("private/shop")
    first = repository.commit({"index.html": "one"}, SUBJECT)
    assert "it is private or does not exist" in refused(node, "deploy", repository.url)
    assert printed(node, "git login", server.url, stdin=TOKEN + "\n")["kind"] == "token"
    last = printed(node, "deploy", repository.url, "--follow", "--every", "1h")
    assert (last["app"], last["outcome"]) == ("shop", "healthy")
    serves(node, "shop", "one")
    assert node.get("shop", "/.git/config")[0] == 404
    details = {"author": AUTHOR, "subject": SUBJECT.replace("\x1b", " "), "repository": repository.url}
    assert [(each["commit"], each["commit_details"]) for each in releases(node, "shop")] == [(first, details)]
    handled(node, "shop", first, "deployed")

    second = repository.commit({"index.html": "two"}, "Say two")
    for headers in ({}, {"X-Hub-Signature-256": "sha256=" + "0" * 64}, {"X-Gitlab-Token": "wrong"}):
        response = notify(node, "shop", headers)
        assert (response.status_code, response.json()["code"]) == (403, "git.signature")
    assert branch(node, "shop")["last_webhook_at"] is None
    assert pushed(node, "shop", second, "deployed")["release"] == 2
    serves(node, "shop", "two")
    assert f'"Say two" by {AUTHOR}' in ok(node, "apps", "releases", "shop")
    assert [each["deployed_by"] for each in releases(node, "shop")] == ["the followed repository", "the local owner"]
    wait_until("the webhook is audited", lambda: node.client.get("/v1/audit", who="signed webhook")["entries"])

    assert "freecloud git resume shop" in node.run("apps", "rollback", "shop").err
    third = repository.commit({"index.html": "three"})
    assert notify(node, "shop", {"X-Gitlab-Token": branch(node, "shop")["webhook"]["secret"]}).json()["paused"]
    serves(node, "shop", "one")
    assert printed(node, "git show", "shop")["paused"] == "the app was rolled back"
    printed(node, "git resume", "shop")
    handled(node, "shop", third, "deployed")
    assert [each["commit"] for each in releases(node, "shop")] == [third, second, first]

    listed = printed(node, "git list")
    assert [each["app"] for each in listed["follows"]] == ["shop"] and TOKEN not in json.dumps(listed)
    assert printed(node, "git pause", "shop")["paused"] == "on request"
    old = branch(node, "shop")["webhook"]["secret"]
    assert printed(node, "git set", "shop", "--new-secret")["webhook"]["secret"] != old
    check_signing_token(node, "shop")
    printed(node, "git unfollow", "shop")
    printed(node, "git logout", server.url)
    for each in mesh.nodes:
        assert TOKEN not in Home(each.home).daemon_log.read_text()
        wait_until("the checkouts are deleted", lambda home=each.home: not list(home.glob("checkouts/*")))


def test_checking_an_unchanged_branch_creates_nothing_on_the_disk(mesh, node, server):
    def checkouts():
        return [(path, path.stat().st_mtime_ns) for each in mesh.nodes for path in each.home.glob("checkouts")]

    repository = server.repository("quiet")
    commit = repository.commit(site("quiet"))
    ok(node, "deploy", repository.url, "--follow", "--every", "5s")
    handled(node, "quiet", commit, "deployed")
    before = checkouts()
    repository.git("branch", "-m", "renamed")
    wait_until("a check misses the branch", lambda: "no branch" in json.dumps(branch(node, "quiet")))
    assert checkouts() == before


def test_a_webhook_arrives_at_a_public_name(mesh, node, server):
    repository, host = server.repository("hooked"), "hooks.example.com"
    repository.commit(site("hooked"))
    ok(node, "deploy", repository.url, "--follow", "--every", "1h")
    ok(node, "domains", "add", host, "--hooks")
    webhook, port = branch(node, "hooked")["webhook"], node.addresses["ingress"].rpartition(":")[2]
    assert webhook["url"] == f"http://{host}:{port}/v1/hooks/git/hooked"
    assert "receives Git webhooks" in node.run("domains", "add", f"{host}/x", "--app", "hooked").err

    def post(path, key):
        headers = {"Host": host, "X-Gitea-Signature": hmac.new(key.encode(), b"{}", hashlib.sha256).hexdigest()}
        return httpx.post(
            f"http://{mesh.nodes[-1].addresses['ingress']}{path}", content=b"{}", headers=headers, trust_env=False
        )

    second = repository.commit({"index.html": "two"})
    wait_until("a wrong signature is refused", lambda: post("/v1/hooks/git/hooked", "wrong").status_code == 403)
    assert post("/v1/apps", webhook["secret"]).json()["code"] == "ingress.no-app"
    assert post("/v1/hooks/git/hooked", webhook["secret"]).status_code == 200
    handled(node, "hooked", second, "deployed")
    ok(node, "domains", "remove", host)
    ok(node, "apps", "remove", "hooked", "--yes")


@pytest.mark.nightly
def test_a_commit_that_fails_or_asks_for_more_opens_an_alert_and_the_app_keeps_serving(node, server):
    repository = server.repository("blog")
    repository.commit(site("blog"))
    ok(node, "deploy", repository.url, "--follow", "--every", "1h")
    ok(node, "secrets", "set", "PAYROLL", stdin="not for the blog")

    greedy = repository.commit(site("blog", "secrets: [PAYROLL]\npublic: true\n") | {"index.html": "two"})
    assert "would give blog `public: true`, the secret PAYROLL" in pushed(node, "blog", greedy, "failed")["message"]
    assert any(f"commit {greedy[:12]} of blog is not deployed" in each for each in node.status()["warnings"])
    wait_until("an alert opens", lambda: "deploy-failed" in [each["code"] for each in node.status()["alerts"]])
    assert len(releases(node, "blog")) == 1
    serves(node, "blog", "one")

    assert printed(node, "git deploy", "blog")["outcome"] == "healthy"
    renamed = repository.commit(site("other", "secrets: [PAYROLL]\n") | {"index.html": "three"})
    pushed(node, "blog", renamed, "deployed")
    serves(node, "blog", "three")
    assert [each["name"] for each in node.client.get("/v1/apps")["apps"]] == ["blog"]
    assert branch(node, "blog")["problem"] is None


@pytest.mark.nightly
def test_paths_and_links_stay_inside_the_checkout(node, server):
    repository = server.repository("mono")
    repository.commit({"shared/word.txt": "shared", "web/index.html": "one"})
    (repository.folder / "web/word.txt").symlink_to("../shared/word.txt")
    (repository.folder / "web/key.txt").symlink_to("../../../../../identity")
    (repository.folder / "web/hosts.txt").symlink_to("/etc/hosts")
    (repository.folder / "outside").symlink_to("../../../../identity")
    repository.commit({"bad/app.yaml": "name: bad\nruntime: static\nsource: ../../../../../identity\n"})
    assert "`source` in its manifest leads outside" in refused(node, "deploy", repository.url, "--path", "bad")
    assert "it leads outside the repository" in refused(node, "deploy", repository.url, "--path", "outside")
    done = node.run("deploy", repository.url, "--path", "web")
    assert done.status == 0 and "web/hosts.txt, web/key.txt" in done.err and str(node.home) not in done.err, done.err
    serves(node, "web", "one")
    assert [node.get("web", f"/{name}.txt")[0] for name in ("word", "key", "hosts")] == [200, 404, 404]


@pytest.mark.nightly
def test_mistakes_in_the_source_are_named(node, server, other_server):
    repository = server.repository("notes")
    tagged = repository.commit(site("notes"))
    repository.git("tag", "-a", "v1", "-m", "First")
    repository.commit({"index.html": "two"})
    for words, cause in (
        ((repository.url, "--ref", "nope"), "it has no branch or tag nope"),
        ((repository.url, "--ref", tagged[:8]), "a commit id needs all of its digits"),
        ((repository.url, "--ref", "f" * 40), "does not offer that commit"),
        ((repository.url, "--ref", "v1", "--follow"), "it is not a branch"),
        ((repository.url, "--path", "nope"), "the repository has no nope"),
        ((server.repository("empty").url,), "it is empty"),
        ((server.url + "/absent",), "the server has no such repository"),
        ((f"http://127.0.0.1:{free_port()}/notes",), "--local-git-hosts"),
        ((f"file://{repository.folder}",), "invalid repository URL"),
    ):
        assert cause in refused(node, "deploy", *words)
    for ref in ("v1", tagged):
        ok(node, "deploy", repository.url, "--ref", ref)
        assert releases(node, "notes")[0]["commit"] == tagged

    ok(node, "git", "login", server.url, stdin="a-wrong-token")
    server.repository("private/notes").commit(site("notes"))
    assert "the server rejected the credential" in refused(node, "deploy", f"{server.url}/private/notes")
    owner = f"{server.url}/private"
    assert printed(node, "git login", owner, stdin=TOKEN)["url"] == owner
    ok(node, "git", "login", f"{server.url}/another-owner", stdin="another-token")
    assert "absent-ref" in refused(node, "deploy", f"{owner}/notes", "--ref", "absent-ref"), "the refs were read"
    assert f"freecloud git logout {owner}`" in refused(node, "git", "logout", f"{owner}/notes")
    for scope in (owner, f"{server.url}/another-owner"):
        ok(node, "git", "logout", scope)
    server.moved_to = other_server.url
    assert "cannot fetch" in refused(node, "deploy", f"{server.url}/moved/private/notes")
    assert other_server.passwords == []
    ok(node, "git", "logout", server.url)
    serves(node, "notes", "one")


@pytest.mark.nightly
def test_a_process_and_variables_are_deployed_from_a_url(node, server, tmp_path):
    repository = server.repository("jobs")
    serve = 'printf "$WORD" > index.html && exec python3 -m http.server $PORT'
    repository.commit({"api/Procfile": f"web: {serve}\nworker: sleep 1000\n", "api/requirements.txt": ""})
    (tmp_path / "env").write_text("WORD=heron")
    done = node.run("deploy", repository.url, "--path", "api", "--env-file", str(tmp_path / "env"))
    assert done.status == 0 and f"deploy {repository.url} --path api --process worker" in done.err, done.err
    serves(node, "api", "heron")
    ok(node, "deploy", repository.url, "--path", "api", "--process", "worker", "--follow")
    handled(node, "api", repository.git("rev-parse", "HEAD"), "deployed")
    pushed(node, "api", commit := repository.commit({"api/notes.txt": "new"}), "deployed")
    worker = node.client.get("/v1/apps/api-worker")
    assert (worker["kind"], worker["main_app"], worker["commit"], worker["healthy"]) == ("worker", "api", commit, 1)
    broken = repository.commit({"api/Procfile": f"web: {serve}\nworker: no-such-command\n"})
    assert "the process api-worker failed" in pushed(node, "api", broken, "failed")["message"]
    assert node.client.get("/v1/apps/api")["commit"] == commit


@pytest.mark.nightly
def test_force_pushes_failures_and_a_deleted_branch_leave_the_app_serving(node, server):
    repository = server.repository("wiki")
    first = repository.commit(site("wiki"))
    ok(node, "deploy", repository.url, "--follow", "--every", "5s")
    amended = repository.commit({"index.html": "two"}, "Start again", "--amend")
    handled(node, "wiki", amended, "deployed")  # by polling

    repository.git("reset", "-q", "--hard", first)
    assert "deployed or tried before" in handled(node, "wiki", first, "skipped")["message"]
    broken = repository.commit(site("wiki", "build: echo error - no luck >&2; false\n"))
    assert "no luck" in handled(node, "wiki", broken, "failed")["message"]
    large = repository.commit(site("wiki") | {"noise.bin": os.urandom(6 << 20)})
    assert "is too large" in handled(node, "wiki", large, "failed")["message"]
    repository.git("branch", "-m", "other")
    wait_until("the branch is missed", lambda: "has no branch" in branch(node, "wiki")["problem"])
    serves(node, "wiki", "two")
    assert [each["commit"] for each in releases(node, "wiki")] == [broken, amended, first]

    repository.git("branch", "-m", "main")
    repository.git("rm", "-q", "noise.bin")
    handled(node, "wiki", repository.commit({"index.html": "three"}), "deployed")
    assert branch(node, "wiki")["problem"] is None


@pytest.mark.nightly
@pytest.mark.parametrize("has_release", [False, True])
def test_a_commit_is_deployed_once_although_its_leader_is_killed(mesh, node, server, has_release):
    repository = server.repository(f"kills-{has_release}")
    first = repository.commit(site("news", "replicas: 3\n"))
    ok(node, "deploy", repository.url, "--follow", "--every", "1h")
    handled(node, "news", first, "deployed")
    second, leader = (
        repository.commit(site("news", "replicas: 3\nbuild: sleep 3; printf two > index.html\n")),
        mesh.leader(),
    )
    pushed(node, "news", second, "deploying")
    wait_until("the moment has come", lambda: not has_release or len(releases(node, "news")) == 2)
    leader.kill_daemon()
    assert has_release or len(releases(node, "news")) == 1
    handled(node, "news", second, "deployed")
    serves(node, "news", "two")
    assert leader.up().status == 0
    mesh.settle()
    assert [each["commit"] for each in releases(leader, "news")] == [second, first]
    wait_until("its checkout is deleted", lambda: not list(leader.home.glob("checkouts/*")))


@pytest.mark.nightly
@pytest.mark.skipif(os.getuid() != 0 or not SSHD.exists(), reason="needs root and openssh-server")
def test_a_deploy_key_opens_its_repository_and_the_host_key_is_pinned(node, server, ssh_port, tmp_path):
    repository = server.repository("keyed")
    repository.commit(site("keyed"))
    url = f"ssh://root@127.0.0.1:{ssh_port}{repository.folder}"
    (authorized := tmp_path / "authorized").touch()
    settings = f"ListenAddress 127.0.0.1:{ssh_port}\nHostKey {tmp_path}/host\nAuthorizedKeysFile {authorized}\n"
    (tmp_path / "config").write_text(settings + "StrictModes no\nPasswordAuthentication no\nPidFile none\n")
    Path("/run/sshd").mkdir(exist_ok=True)

    def start():
        for path in tmp_path.glob("host*"):
            path.unlink()
        subprocess.run([shutil.which("ssh-keygen"), "-qt", "ed25519", "-N", "", "-f", tmp_path / "host"], check=True)
        sshd = subprocess.Popen([SSHD, "-De", "-f", tmp_path / "config"], stderr=subprocess.PIPE)
        assert b"listening" in sshd.stderr.readline()
        return sshd

    assert "the mesh has no deploy key" in refused(node, "deploy", url)
    key = printed(node, "git key", url)["public_key"]
    with start() as sshd:
        try:
            assert "the server rejected the credential" in refused(node, "deploy", url)
            authorized.write_text(f'restrict,command="git-upload-pack {repository.folder}" {key}\n')
            ok(node, "deploy", url)
        finally:
            sshd.send_signal(signal.SIGTERM)
    serves(node, "keyed", "one")
    with start() as sshd:
        try:
            assert "host key differs" in refused(node, "deploy", url)
        finally:
            sshd.send_signal(signal.SIGTERM)
    assert ok(node, "git", "key", url).strip() == key
    ok(node, "git", "logout", printed(node, "git list")["credentials"][0]["url"])


def add_submodule(repository, path, url, commit):
    (repository.folder / path).mkdir(exist_ok=True)
    repository.git("update-index", "--add", "--cacheinfo", f"160000,{commit},{path}")
    return repository.commit({".gitmodules": f'[submodule "it"]\npath = {path}\nurl = {url}\n'})


@pytest.mark.nightly
def test_only_public_submodules_of_the_same_server_are_fetched(node, server, other_server):
    icons, theme = server.repository("icons"), server.repository("theme")
    pinned = add_submodule(theme, "icons", icons.url, icons.commit({"a.txt": "pinned"}))
    icons.commit({"a.txt": "newer"})
    repository = server.repository("private/themed")
    repository.commit(site("themed"))
    add_submodule(repository, "theme", "../../theme", pinned)
    ok(node, "git", "login", server.url, stdin=TOKEN + "\n")
    ok(node, "deploy", repository.url)
    assert node.get("themed", "/theme/icons/a.txt")[2] == b"pinned"

    for other, cause in ((server, "it is private"), (other_server, "it is on another server")):
        library = other.repository("private/library")
        add_submodule(repository, "theme", library.url, library.commit({"a.txt": "secret"}))
        assert f"the submodule theme is not fetched: {cause}" in refused(node, "deploy", repository.url)
    repository.commit({".freecloudignore": "theme", "film.mp4": POINTER})
    assert "film.mp4: it is a pointer of Git LFS" in refused(node, "deploy", repository.url)
    repository.commit({".freecloudignore": "theme\n*.mp4"})
    ok(node, "deploy", repository.url)
    ok(node, "git", "logout", server.url)


def test_a_token_for_one_app_deploys_it_and_nothing_more(node, server, tmp_path):
    repository = server.repository("docs")
    repository.commit({"index.html": "one"})
    ok(node, "deploy", repository.url)
    token = ok(node, "auth", "tokens", "create", "--app", "docs").strip()
    remote = {"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{node.addresses['http']}"}

    def as_token(*words):
        return freecloud(*words, extra=remote)

    repository.commit({"index.html": "two"}, "Say two")
    done = as_token("deploy", str(repository.folder), "--name", "docs")
    assert done.status == 0, done.err
    serves(node, "docs", "two")
    assert releases(node, "docs")[0]["commit_details"] == {"author": AUTHOR, "subject": "Say two", "repository": None}

    (tmp_path / "app.yaml").write_text(site("other")["app.yaml"])
    for words, cause in (
        (("deploy", str(tmp_path)), "it is for the app docs, not other"),
        (("apps", "set", "docs", "database=true"), "would give docs the database of docs"),
        (("deploy", f"{server.url}/private/shop"), "is not from that repository"),
    ):
        done = as_token(*words)
        assert (done.status, cause in done.err) == (4, True), done.err
    assert "revoked API token docs" in ok(node, "apps", "remove", "docs")
    assert "a valid API token is required" in as_token("apps", "list").err


@pytest.mark.nightly
def test_a_token_cannot_get_back_access_through_a_rollback(node, server):
    old, new = server.repository("old"), server.repository("new")
    old.commit(site("kept"))
    new.commit(site("kept", "domains: [kept.test]\n"))
    ok(node, "deploy", old.url)
    assert "deployed from another project" in node.run("deploy", new.url).err
    ok(node, "deploy", new.url, "--name", "kept")
    token = ok(node, "auth", "tokens", "create", "--app", "kept").strip()

    def as_token(*words):
        return freecloud(*words, extra={"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{node.addresses['http']}"})

    assert f"would give kept the repository {old.url}" in as_token("apps", "rollback", "kept").err
    assert "cannot detect a process" in as_token("deploy", new.url, "--process", "worker").err
    assert as_token("apps", "stop", "kept").status == 0
    ok(node, "apps", "unset", "kept", "domains")
    assert as_token("apps", "set", "kept", "build=false").status == 0
    assert "release 2" in as_token("apps", "start", "kept").err
    assert node.client.get("/v1/apps/kept")["release"] == 2
    assert as_token("apps", "set", "kept", "env.A=1").status == 0
    assert "domains" not in [each["key"] for each in node.client.get("/v1/apps/kept")["settings"]]
    for words in (("deploy", new.url), ("apps", "set", "kept", "domains=kept.test")):
        assert "would give kept the domain kept.test" in as_token(*words).err


@pytest.mark.nightly
def test_a_commit_that_failed_while_following_was_paused_is_reported_as_failed(node, server):
    repository = server.repository("manual")
    repository.commit(site("manual"))
    ok(node, "deploy", repository.url, "--follow", "--every", "1h")
    ok(node, "git", "pause", "manual")
    broken = repository.commit(site("manual", "build: 'false'\nrollout: {rollback: false}\n"))
    refused(node, "deploy", repository.url)
    ok(node, "git", "resume", "manual")
    assert "failed" in handled(node, "manual", broken, "failed")["message"]


@pytest.mark.nightly
def test_following_is_paused_when_the_token_that_set_it_up_is_revoked(node, server):
    repository = server.repository("orphan")
    commit = repository.commit(site("orphan"))
    token = node.client.post("/v1/tokens", {"name": "follower", "scopes": ["deploy"], "life_ms": 3_600_000})["token"]
    client = Client(Path(), node=origin_of(node), token=token)
    list(client.lines("POST", "/v1/git/deploys", body={"url": repository.url, "follow": True}, timeout=120))
    handled(node, "orphan", commit, "deployed")
    assert "ended the automatic deploys of orphan" in node.run("auth", "tokens", "revoke", "follower").err
    assert "who set it up" in branch(node, "orphan")["paused"]
