"""The code that a service runs, and the URL that its container learns."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from daemon.edge.gateway.settings import ingress_config
from daemon.edge.hosted import UNKNOWN_URL
from daemon.providers import nodes_request
from daemon.providers.nodes_request import NodeRequest, completed
from daemon.providers.source import Source, given_source, https_url, resolved_ref, source_of_checkout, source_of_install
from mesh.errors import UsageError
from tests.unit.daemon.test_gateway_settings import LOCAL
from tests.unit.daemon.test_hosted_start import START

REPO = "https://github.com/owner/freecloud"
COMMIT = "1a" * 20


@pytest.mark.parametrize(
    ("remote", "url"),
    [
        (f"{REPO}.git/", REPO),
        ("git@github.com:owner/freecloud.git", REPO),
        ("git+ssh://git@ssh.github.com:443/owner/freecloud.git", REPO),
        ("https://user:secret@GitHub.com/owner/freecloud?token=secret#main", REPO),
        ("git@gitlab.com:group/sub/freecloud.git", "https://gitlab.com/group/sub/freecloud"),
        ("https://git.example.org:8443/freecloud.git", "https://git.example.org:8443/freecloud.git"),
        ("git@git.example.org:owner/freecloud.git", ""),
        ("https://192.168.1.2/freecloud", ""),
        ("https://nas.local/freecloud", ""),
        ("https://github.com", ""),
        ("https://[/x", ""),
        ("/srv/git/freecloud", ""),
        ("file:///srv/git/freecloud", ""),
    ],
)
def test_a_remote_becomes_a_public_https_url_without_credentials(remote: str, url: str) -> None:
    assert https_url(remote) == url


@pytest.mark.parametrize(
    ("record", "source"),
    [
        ({"url": REPO, "vcs_info": {"vcs": "git", "commit_id": COMMIT}}, Source("", REPO, COMMIT)),
        ({"url": f"{REPO}/archive/refs/heads/main.zip", "archive_info": {}}, Source("", REPO, "main")),
        ({"url": f"{REPO}/archive/refs/tags/one.zip", "archive_info": {}}, Source("", REPO, "refs/tags/one")),
        ({"url": REPO, "vcs_info": {"vcs": "hg", "commit_id": COMMIT}}, None),
        ({"url": "https://example.org/freecloud-1.0-py3-none-any.whl", "archive_info": {}}, None),
        ({"url": "file:///nonexistent/freecloud", "dir_info": {}}, None),
        ({"url": 7}, None),
        ([], None),
    ],
)
def test_the_installers_record_names_the_source(record: object, source: Source | None) -> None:
    assert source_of_install(json.dumps(record)) == source


def git_in(folder: Path) -> Callable[..., str]:
    def git(*words: str) -> str:
        command = ["git", "-C", str(folder), "-c", "user.name=t", "-c", "user.email=t@example.org", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    return git


@pytest.mark.integration
def test_a_checkout_gives_its_origin_and_its_newest_pushed_commit(tmp_path: Path) -> None:
    git = git_in(tmp_path)
    git("init")
    git("commit", "--allow-empty", "-m", "pushed")
    assert source_of_checkout(tmp_path) is None
    git("remote", "add", "origin", "git@github.com:owner/freecloud.git")
    git("update-ref", "refs/remotes/origin/main", pushed := git("rev-parse", "HEAD"))
    git("commit", "--allow-empty", "-m", "local")
    assert source_of_install(json.dumps({"url": tmp_path.as_uri(), "dir_info": {}})) == Source("", REPO, pushed)
    (tmp_path / "site-packages").mkdir()
    assert source_of_checkout(tmp_path / "site-packages") is None


@pytest.mark.integration
def test_a_clone_resolves_short_commits_and_the_tags_of_its_own_remotes(tmp_path: Path) -> None:
    git = git_in(tmp_path)
    git("init")
    git("commit", "--allow-empty", "-m", "first")
    git("remote", "add", "origin", "git@github.com:owner/freecloud.git")
    git("tag", "-a", "-m", "a release", "one")
    git("update-ref", "refs/remotes/origin/20260101", commit := git("rev-parse", "HEAD"))
    assert {resolved_ref(REPO, ref, tmp_path) for ref in (commit[:12], "one", "refs/tags/one")} == {commit}
    assert resolved_ref(f"{REPO}-fork", "one", tmp_path) == "refs/tags/one"
    assert resolved_ref(REPO, "20260101", tmp_path) == "refs/heads/20260101"
    for ref in ("", "HEAD", "unknown", "0123456789ab", COMMIT):
        assert resolved_ref(REPO, ref, tmp_path) == resolved_ref(REPO, ref, None) == ref


def test_railway_gets_an_upload_unless_a_flag_prevents_it(monkeypatch) -> None:
    def source(provider: str, *, sources: tuple[Source, ...] = (), **flags: str) -> Source:
        known = {"services": [], "sources": [asdict(each) for each in sources], "prefix": "fc-", "uploads": True}
        return completed(NodeRequest(provider, **flags), known, ()).source

    monkeypatch.setattr(nodes_request, "installed_source", lambda: Source("", REPO, COMMIT))
    assert source("railway") == source("railway", sources=(Source("a/b"),)) == Source()
    assert source("railway", ref="stable") == Source("", REPO, "stable")
    assert source("render") == Source("", REPO, COMMIT)
    monkeypatch.setattr(nodes_request, "installed_source", lambda: None)
    steps = {
        "render": "git push URL.*--repo URL",
        "fly": "fly deploy --build-only --push",
        "railway": "leave out --ref",
    }
    for provider, text in steps.items():
        with pytest.raises(UsageError, match=text):
            source(provider, ref="stable" if provider == "railway" else "")


def test_a_container_trusts_only_the_header_that_it_is_told_of(tmp_path: Path) -> None:
    def header(**variables: str) -> bytes:
        return ingress_config(START.configure({"home": str(tmp_path)}, variables), LOCAL).http.gateway.visitor_header

    assert header(FREECLOUD_VISITOR_HEADER="X-Real-IP") == b"x-real-ip"
    assert header(RENDER="true", RAILWAY_PUBLIC_DOMAIN="a.up.railway.app") == b""
    assert header(FREECLOUD_VISITOR_HEADER="X-Real-IP", FREECLOUD_TRUSTED_PROXIES="10.0.0.0/8") == b""
    with pytest.raises(UsageError, match="invalid FREECLOUD_VISITOR_HEADER"):
        header(FREECLOUD_VISITOR_HEADER="a, b")


def test_flags_are_read_as_pasted_and_errors_quote_no_password() -> None:
    assert given_source("", '"github.com/owner/freecloud"\r\n', "v1.2") == Source("", REPO, "v1.2")
    assert given_source(f"ghcr.io/o/f@sha256:{'a' * 64}", "", "").image
    bad = [("a", REPO, ""), ("a", "", "main"), ("https://u:secret@r.example/a", "", ""), ("", "", "--upload-pack")]
    for flags in [*bad, ("", "http://u:secret@git.example/a", ""), ("", "freecloud", "")]:
        with pytest.raises(UsageError) as raised:
            given_source(*flags)
        assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    ("variables", "url"),
    [
        ({"RENDER_EXTERNAL_URL": "https://a.onrender.com"}, "https://a.onrender.com"),
        ({"RAILWAY_PUBLIC_DOMAIN": "a.up.railway.app"}, "https://a.up.railway.app"),
        ({"FLY_APP_NAME": "a"}, "https://a.fly.dev"),
        ({"RAILWAY_PUBLIC_DOMAIN": ""}, UNKNOWN_URL),
        ({"RENDER_EXTERNAL_URL": "not a URL"}, UNKNOWN_URL),
    ],
)
def test_a_container_learns_its_url_and_starts_without_one(tmp_path: Path, variables: dict[str, str], url: str) -> None:
    start = replace(START, identity=replace(START.identity, url=UNKNOWN_URL))
    assert start.configure({"home": str(tmp_path)}, variables).network.public_url == url
    assert START.configure({"home": str(tmp_path)}, variables).network.public_url == START.identity.url
