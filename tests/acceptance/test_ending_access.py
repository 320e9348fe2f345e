"""Tokens, invites, S3 keys and links end with their makers, also across a backup, an upgrade and a lost quorum."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from daemon.client import Client
from mesh.errors import ConflictError, RefusedError
from tests.acceptance.shared.test_public_buckets import fetch
from tests.acceptance.test_released_mesh import start, stop, use_released_version
from tests.e2e.accounts import add_user, choose_password, sign_in
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.s3 import Key, create_key, s3_client
from tests.e2e.signing_client import SigningClient, origin_of, request
from tests.old_versions import LAST_RELEASE

INVITE = {"uses": 1, "life_ms": 3_600_000}


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        made.environment[VARIABLE] = "correct horse battery staple"
        yield made


def run(node: Daemon, *words: str) -> str:
    done = node.run(*words)
    assert done.status == 0, done.err
    return done.out + done.err


def store(node: Daemon) -> Key:
    """Store the object `plans`, and return a key of the owner."""
    key = create_key(node, "files")
    s3_client(node, key).put_object(Bucket="files", Key="plans", Body=b"the plans")
    return key


def admin(node: Daemon, name: str) -> Client:
    add_user(node, name, scope="admin")
    return Client(Path(), node=origin_of(node), token=sign_in(node, name).json["token"])


def new_token(node: Daemon, maker: Client, name: str) -> tuple[str, Client]:
    made = maker.post("/v1/tokens", {"name": name, "scopes": ["admin"], "life_ms": 3_600_000})
    return made["id"], Client(Path(), node=origin_of(node), token=made["token"])


def works(client: Client) -> bool:
    try:
        client.get("/v1/tokens")
    except RefusedError:
        return False
    return True


def new_user(client: Client, name: str) -> str:
    return str(client.post("/v1/users", {"name": name, "scope": "admin"})["url"])


def new_code(client: Client) -> str:
    return str(client.post("/v1/sign-in-links", {})["url"].partition("#code=")[2])


def new_key(client: Client, name: str) -> Any:
    return client.post("/v1/s3/keys", {"name": name, "all_buckets": True})


def new_link(client: Client) -> str:
    return str(client.post("/v1/shares", {"bucket": "files", "key": "plans", "life_ms": 3_600_000})["url"])


def statuses(node: Daemon, *access: Key | str) -> list[int]:
    """Read `plans` at this node with each key and each link."""
    urls = [
        urlsplit(each)._replace(netloc=node.addresses["http"]).geturl()
        if isinstance(each, str)
        else s3_client(node, each).generate_presigned_url("get_object", {"Bucket": "files", "Key": "plans"})
        for each in access
    ]
    return [fetch(url).status for url in urls]


def test_what_a_user_or_a_token_set_up_ends_with_it_unless_it_is_kept(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    own_key, own_link, ada = store(node), new_link(node.client), admin(node, "ada")
    laptop, backups, link = new_key(ada, "laptop"), new_key(ada, "backups"), new_link(ada)
    token = ada.post("/v1/tokens", {"name": "ci", "scopes": ["admin"], "life_ms": 3_600_000})["token"]
    ci = Client(Path(), node=origin_of(node), token=token)
    ci_key, ci_link = new_key(ci, "of-ci"), new_link(ci)
    assert choose_password(node, ada.post("/v1/users", {"name": "bob", "scope": "admin"})["url"]).status == 200

    assert "ended the S3 key of-ci" in run(node, "auth", "tokens", "revoke", "ci")
    assert statuses(node, ci_key, ci_link, laptop, link) == [403, 403, 200, 200]

    assert "--keep user:bob" in node.run("users", "remove", "ada").err
    assert "cannot keep 'laptop'" in node.run("users", "remove", "ada", "--keep", "laptop").err
    assert statuses(node, laptop, link) == [200, 200]
    said = run(node, "users", "remove", "ada", "--keep", "user:bob", "--keep", backups["access_key_id"])
    assert "ended the S3 key laptop" in said and "ended the share links to plans" in said and "backups" not in said
    assert statuses(node, laptop, link, backups, own_key, own_link) == [403, 403, 200, 200, 200]
    assert node.client.get("/v1/dependents", user="ada") == {"dependents": []}

    assert [each["created_by"] for each in node.run("storage", "shares", "--json").json["shares"]] == ["owner"]
    run(node, "storage", "unshare", own_link)
    assert statuses(node, own_link) == [403]
    assert "the link works only on the node's machine" in run(node, "storage", "share", "plans")
    assert "these URLs work only on the node's machine" in run(node, "storage", "public", "files")


@pytest.mark.nightly
def test_a_user_is_removed_only_once_the_sql_logins_are_kept_or_ended(mesh: Cluster, tmp_path: Path) -> None:
    (node,) = mesh.start(1)
    (source := tmp_path / "shop").mkdir()
    (source / "app.yaml").write_text("name: shop\nkind: worker\ncommand: sleep 600\ndatabase: true\n")
    run(node, "deploy", str(source))
    add_user(node, "bob", scope="deploy")
    add_user(node, "eve", scope="data")
    add_user(node, "ada", scope="admin")
    run(node, "db", "query", "CREATE ROLE hers LOGIN SUPERUSER PASSWORD 'a long password'; CREATE ROLE staff")

    run(node, "users", "remove", "bob")
    refused = node.run("users", "remove", "ada")
    assert refused.status != 0 and "the SQL logins, whose makers are unknown (hers): `--keep logins`" in refused.err
    run(node, "users", "remove", "eve", "--keep", "logins")
    run(node, "db", "query", "ALTER ROLE hers NOLOGIN")
    assert "removed ada" in run(node, "users", "remove", "ada")


def test_a_revoked_token_leaves_no_other_way_in(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    store(node)
    _, first = new_token(node, node.client, "first")
    (_, second), (kept_id, kept) = new_token(node, first, "second"), new_token(node, first, "kept")
    (_, third), (_, of_kept) = new_token(node, second, "third"), new_token(node, kept, "of-kept")
    key, link, kept_key = new_key(third, "of-third"), new_link(third), new_key(of_kept, "stays")
    eve, bob, invite = new_user(second, "eve"), new_user(first, "bob"), first.post("/v1/invites", INVITE)
    browser, code, unused_code = SigningClient(node), new_code(second), new_code(second)
    assert browser.redeem(code).status == 200
    wanted = {"name": "of-browser", "scopes": ["admin"], "life_ms": 3_600_000}
    assert request(node, "POST", "/v1/tokens", wanted, token=browser.token).json["token"]
    assert choose_password(node, new_user(third, "ada")).status == 200

    assert "--keep user:ada" in node.run("auth", "tokens", "revoke", "first").err and works(first)
    run(node, "users", "remove", "ada")
    said = run(node, "auth", "tokens", "revoke", "first", "--keep", f"token:{kept_id}", "--keep", "user:bob")
    for what in (
        "token second",
        "token of-browser",
        "token third",
        "key of-third",
        "password of eve",
        f"invite {invite['id']}",
    ):
        assert what in said
    assert [works(each) for each in (first, second, third, kept, of_kept)] == [False, False, False, True, True]
    assert (browser.renew(node).status != 200, browser.redeem(unused_code).refusal[1]) == (True, "sign-in.code")
    assert statuses(node, key, link, kept_key) == [403, 403, 200]
    assert [choose_password(node, each).status for each in (eve, bob)] == [403, 200]
    assert [each["name"] for each in node.client.get("/v1/tokens")["tokens"]] == ["kept", "of-kept"]
    assert "ended the S3 key stays" in run(node, "auth", "tokens", "revoke", "kept") and not works(of_kept)


def test_a_rotation_never_loses_both_tokens(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    _, root = new_token(node, node.client, "root")
    first_id, first = new_token(node, root, "first")
    second_id, second = new_token(node, first, "second")
    assert second.delete(f"/v1/tokens/{first_id}") == {"id": first_id}
    third_id, third = new_token(node, second, "third")
    with pytest.raises(ConflictError, match=f"--keep token:{third_id}"):
        second.delete(f"/v1/tokens/{second_id}")
    second.delete(f"/v1/tokens/{second_id}", keep=f"token:{third_id}")
    assert [works(each) for each in (first, second, third)] == [False, False, True]
    assert "ended the API token third" in run(node, "auth", "tokens", "revoke", "root") and not works(third)


@pytest.mark.nightly
def test_what_a_user_ends_or_keeps_of_a_token_goes_with_that_token_or_user(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    store(node)
    add_user(node, "ada", scope="admin")
    session = sign_in(node, "ada").json["token"]
    ada = Client(Path(), node=origin_of(node), token=session)
    own_id, own = new_token(node, ada, "own")
    key, (_, made) = new_key(own, "of-own"), new_token(node, own, "made")
    remote = {"FREECLOUD_TOKEN": session, "FREECLOUD_NODE": f"http://{node.addresses['http']}"}
    assert "ended the S3 key of-own" in freecloud("users", "end-session", own_id, extra=remote).err
    assert (statuses(node, key), works(made)) == ([403], False)

    old_id, old = new_token(node, node.client, "old")
    _, taken = new_token(node, old, "taken")
    key = new_key(taken, "of-taken")
    ada.delete(f"/v1/tokens/{old_id}", keep="all")
    assert statuses(node, key) == [200]
    assert "ended the API token taken" in run(node, "users", "remove", "ada")
    assert (statuses(node, key), works(taken)) == ([403], False)


@pytest.mark.nightly
def test_links_and_their_makers_are_in_a_backup(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    store(node)
    ada = admin(node, "ada")
    own, ended, link, key = new_link(node.client), new_link(node.client), new_link(ada), new_key(ada, "laptop")
    run(node, "storage", "unshare", ended)
    _, first = new_token(node, node.client, "first")
    new_token(node, first, "second")
    assert choose_password(node, new_user(first, "bob")).status == 200
    run(node, "backup", "create", archive := str(mesh.folder / "backup"))
    with scratch() as folder, cluster(folder) as other:
        other.environment = mesh.environment
        (restored,) = other.start(1)
        run(restored, "backup", "restore", archive)
        assert statuses(restored, own, ended, link, key) == [200, 403, 200, 200]
        assert "ended the S3 key laptop" in run(restored, "users", "reset", "ada")
        assert statuses(restored, own, link, key) == [200, 403, 403]
        assert "ended the API token second" in run(restored, "auth", "tokens", "revoke", "first", "--keep", "user:bob")


@pytest.mark.nightly
def test_the_keys_and_links_of_the_last_release_work_until_the_owner_ends_them(mesh: Cluster) -> None:
    use_released_version(mesh, mesh.folder, LAST_RELEASE)
    (node,) = mesh.start(1)
    own_key, ada = store(node), admin(node, "ada")
    key, link = new_key(ada, "laptop"), new_link(ada)
    stop(node)
    start(node)
    wait_until("the mesh stores links", lambda: node.client.get("/v1/shares")["unlisted_before"])
    assert statuses(node, key, link) == [200, 200]
    refusal = node.run("users", "remove", "ada").err
    assert key["access_key_id"] in refusal and own_key["access_key_id"] not in refusal
    run(node, "storage", "keys", "rm", "laptop")
    assert "ended all share links from before the upgrade" in run(node, "users", "remove", "ada")
    assert statuses(node, key, link, own_key, new_link(node.client)) == [403, 403, 200, 200]


@pytest.mark.nightly
def test_a_node_that_missed_revocations_refuses_keys_and_links(mesh: Cluster) -> None:
    first, second, third = mesh.start(3)
    key, link = store(first), new_link(first.client)
    mesh.wait_applied()
    assert statuses(third, key, link) == [200, 200]
    third.kill_daemon()
    wait_until("the key is revoked", lambda: first.run("storage", "keys", "rm", key["access_key_id"]).status == 0)
    first.kill_daemon()
    second.kill_daemon()
    assert third.up().status == 0
    assert statuses(third, key, link) == [503, 503]
