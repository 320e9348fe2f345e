"""Anonymous reads under virtual time: how often they ask the leader, and which responses a CDN may store."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import pytest
import trio

from consensus.ledger.ledger_entries import RemoveSecret
from consensus.ledger.records import SecretRecord
from daemon.base.changes import ChangeSignal
from daemon.files.cdn import directory
from daemon.files.cdn.freshness import CACHEABLE_S, PURGE_DELAY_S, Freshness
from daemon.files.cdn.settings import CdnSettings, Settings, encode
from mesh.errors import NoQuorumError
from mesh.http.asgi import asgi_handler
from storage.objects.withheld import list_withheld
from storage.s3.app import S3App
from storage.s3.cors import RULES_MAX
from storage.s3.cors_rules import CorsRule, cors_headers
from tests.unit.http.served import wire_to
from tests.unit.storage.s3_server import Answer, Server, answer_on, s3_server
from tests.unit.storage.test_s3_forms import post, signed

CACHED = "public, max-age=0, s-maxage=3600"
CDN = CdnSettings(("https://www.example.org", "https://shared.example.org/photos"), ("203.0.113.0/24",))
RULE = "<CORSRule><AllowedOrigin>{}</AllowedOrigin><AllowedMethod>{}</AllowedMethod>{}</CORSRule>"


class Leader:
    """A double for the read barrier."""

    def __init__(self) -> None:
        self.asked = 0
        self.answer_s = 0.01
        self.has_quorum = True

    async def refresh(self) -> float:
        self.asked += 1
        await trio.sleep(self.answer_s)
        if not self.has_quorum:
            raise NoQuorumError("no leader")
        return 0.0


class Node:
    """The S3 application and the directory, over a cluster state whose secrets are not encrypted."""

    def __init__(self, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
        self.server, self.leader = server, Leader()
        self.state = SimpleNamespace(change_count=0, secrets={})
        secrets = SimpleNamespace(plain=lambda name: self.state.secrets[name].ciphertext)
        monkeypatch.setattr(directory, "SealedSecrets", lambda *_: secrets)
        monkeypatch.setattr(server.files.indexes, "refresh_ledger", self.leader.refresh)
        monkeypatch.setattr(server.files, "refresh", lambda *_, **__: _current())
        api = SimpleNamespace(names=("cloud.example.com:8443", "photos.example.net", "example.net"), s3_url="")
        services: Any = SimpleNamespace(
            ledger=SimpleNamespace(state=self.state), keys=None, config=SimpleNamespace(api=api)
        )
        self.services, self.directory = services, directory.Directory(services, None, server.files)
        server.app = S3App(replace(server.app._context, public=self.directory))

    def store(self, settings: Settings) -> None:
        for prefix in ("public:", "bucket:"):
            name = prefix + settings.bucket_id
            self.state.secrets[name] = SecretRecord(name, 1, encode(settings), 0)
        self.state.change_count += 1

    async def get(self, path: str, host: str = "localhost") -> Answer:
        async with wire_to(asgi_handler(self.server.app)) as wire:
            await wire.send(f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
            return await answer_on(wire, "GET")


async def _current() -> float:
    return 0.0


async def website(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    server = await s3_server(tmp_path)
    assert (await server.ask("PUT", "/photos/a", b"1" * 20_000)).status == 200
    node = Node(server, monkeypatch)
    node.store(Settings("photos", server.files.bucket("photos").bucket_id, is_public=True, is_website=True, cdn=CDN))
    return node


@pytest.mark.autojump
async def test_a_crowd_of_readers_asks_the_leader_once_a_second() -> None:
    leader = Leader()
    freshness = Freshness(leader.refresh)

    async def read() -> None:
        await freshness.confirm()
        assert freshness.is_cacheable

    async with trio.open_nursery() as nursery:
        for _ in range(1000):
            nursery.start_soon(read)
            await trio.sleep(0.005)
    assert leader.asked == 5
    assert CACHEABLE_S < PURGE_DELAY_S


@pytest.mark.autojump
async def test_without_a_quorum_only_one_reader_waits() -> None:
    leader = Leader()
    leader.answer_s, leader.has_quorum = 8, False
    freshness = Freshness(leader.refresh)
    await freshness.confirm()
    await trio.sleep(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(freshness.confirm)
        await trio.sleep(1)
        with trio.fail_after(0.1):
            await freshness.confirm()
    assert (leader.asked, freshness.is_cacheable) == (2, False)


@pytest.mark.autojump
async def test_a_copy_that_may_be_old_is_served_but_not_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await website(tmp_path, monkeypatch)
    for answer_s, has_quorum, expected in (
        (0, True, CACHED),
        (0, False, "no-store"),
        (2, True, "no-store"),
        (0, True, CACHED),
    ):
        node.leader.answer_s, node.leader.has_quorum = answer_s, has_quorum
        await trio.sleep(PURGE_DELAY_S)
        read = await node.get("/photos/a")
        assert (read.status, read.headers["cache-control"]) == (200, expected)


@pytest.mark.autojump
async def test_a_slow_read_is_not_cached_if_the_object_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await website(tmp_path, monkeypatch)
    node.server.copies.fetch_s = 2 * PURGE_DELAY_S

    async def overwrite() -> None:
        await trio.sleep(0.5)
        assert (await node.server.ask("PUT", "/photos/a", b"2" * 20_000)).status == 200

    async with trio.open_nursery() as nursery:
        nursery.start_soon(overwrite)
        old = await node.get("/photos/a")
    new = await node.get("/photos/a")
    assert (old.body[:1], old.headers["cache-control"]) == (b"1", "no-store")
    assert (new.body[:1], new.headers["cache-control"]) == (b"2", CACHED)


@pytest.mark.autojump
async def test_hosts_and_addresses_follow_the_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await website(tmp_path, monkeypatch)
    for host in ("photos.localhost:6790", "PHOTOS.cloud.example.com.", "www.example.org", "www.example.org:443"):
        assert node.directory.bucket_at(host) == "photos", host
    others = ("", "[::1]:6790", "other.localhost", "photos.example.org", "www.example.org:6790", "shared.example.org")
    for host in (*others, "photos.example.net"):  # the last is a name of the node itself
        assert node.directory.bucket_at(host) == "", host
    assert node.directory.is_exempt("::ffff:203.0.113.9")
    assert not node.directory.is_exempt("203.0.114.9")
    node.store(replace(node.directory.settings("photos"), is_website=False, cdn=None))
    assert not node.directory.bucket_at("photos.localhost")
    assert not node.directory.is_exempt("203.0.113.9")


@pytest.mark.autojump
async def test_the_leader_deletes_the_settings_of_a_removed_bucket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await website(tmp_path, monkeypatch)
    kept = set(node.state.secrets)
    node.store(Settings("removed", "id", is_public=True, is_website=True))
    del node.state.secrets["bucket:id"]

    async def propose(entry: RemoveSecret, *, deadline: float) -> None:
        del node.state.secrets[entry.name]

    node.services.change_signal, node.services.ledger.is_leader, node.services.ledger.propose = (
        ChangeSignal(),
        True,
        propose,
    )
    assert not node.directory.bucket_at("removed.localhost")
    with trio.move_on_after(60):
        await node.directory.run()
    assert set(node.state.secrets) == kept


@pytest.mark.autojump
@pytest.mark.parametrize(
    ("rules", "code"),
    [
        ("", "MalformedXML"),
        (RULE.format("*", "GET", "") * (RULES_MAX + 1), "MalformedXML"),
        (RULE.format("*", "GET", "<Unknown/>"), "MalformedXML"),
        (RULE.format("*", "GET", "<MaxAgeSeconds>-1</MaxAgeSeconds>"), "MalformedXML"),
        (RULE.format("*", "PATCH", ""), "InvalidRequest"),
        (RULE.format("https://*.*.test", "GET", ""), "InvalidRequest"),
        (RULE.format("https://a.test/", "GET", ""), "InvalidRequest"),
        (RULE.format("a" * 20_000, "GET", ""), "InvalidRequest"),
        (RULE.format("*", "GET", "<ExposeHeader>a&#10;b: c</ExposeHeader>"), "InvalidRequest"),
        (" " * 70_000, "MaxMessageLengthExceeded"),
    ],
    ids=lambda text: text[-40:],
)
async def test_bad_cors_rules_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rules: str, code: str
) -> None:
    node = await website(tmp_path, monkeypatch)
    body = f"<CORSConfiguration>{rules}</CORSConfiguration>".encode()
    assert (await node.server.ask("PUT", "/photos?cors", body)).error == (400, code)


async def test_headers_are_accepted_only_if_they_are_true(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server = (await website(tmp_path, monkeypatch)).server
    await server.ask("PUT", "/private")
    for name, value, statuses in (
        ("x-amz-acl", "public-read", [200, 501]),
        ("x-amz-grant-read", 'uri="http://acs.amazonaws.com/groups/global/AllUsers"', [200, 501]),
        ("x-amz-acl", "public-read-write", [501, 501]),
        ("x-amz-acl", "authenticated-read", [501, 501]),
        ("x-amz-acl", "Private", [400, 200]),
        ("x-amz-acl", "bucket-owner-full-control", [400, 200]),
        ("x-amz-grant-full-control", "id=freecloud", [400, 200]),
        ("x-amz-server-side-encryption", "AES256", [200, 200]),
        ("x-amz-object-lock-legal-hold", "OFF", [200, 200]),
        ("x-amz-object-lock-legal-hold", "ON", [501, 501]),
    ):
        for method, target in (("PUT", "b"), ("POST", "b?uploads=")):
            answers = [await server.ask(method, f"/{each}/{target}", **{name: value}) for each in ("photos", "private")]
            assert [each.status for each in answers] == statuses, (name, value)
    assert (await server.ask("HEAD", "/photos/a")).headers["x-amz-server-side-encryption"] == "AES256"
    assert (await server.ask("PUT", "/fresh", x_amz_acl="public-read")).status == 501

    assert (await server.ask("PUT", "/photos/a?acl=", x_amz_acl="public-read")).status == 200
    assert (await server.ask("PUT", "/photos/none?acl=", x_amz_acl="public-read")).error == (404, "NoSuchKey")
    assert (await server.ask("PUT", "/private/b?acl=", x_amz_acl="private")).status == 200
    assert (await server.ask("PUT", "/photos/a?acl=", x_amz_acl="private")).status == 400
    assert (await post(server, signed({"acl": "private"}))).status == 400
    assert (await server.ask("GET", "/photos/a")).body == b"1" * 20_000
    assert (await post(server, signed({"acl": "public-read"}))).status == 204
    copied = await server.ask("PUT", "/photos/c", x_amz_copy_source="/private/b", x_amz_acl="private")
    assert (copied.status, b"--s3-acl public-read" in copied.body, "c" in server.stored()) == (400, True, False)
    assert (await server.ask("PUT", "/photos", x_amz_acl="private")).status == 200  # rclone, before each upload


async def test_visitors_never_get_a_secret_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await website(tmp_path, monkeypatch)
    certificate, key = b"-----BEGIN CERTIFICATE-----\n", b"-----BEGIN EC PRIVATE KEY-----\n"
    names = (".env", "a/.git/config", ".git/index.html", "Prod.ENV", "prod.env.bak", "App.yaml", "a\\.env", "b.p12")
    secret = dict.fromkeys((*names, ".well-known/.env"), b"1") | {
        "id_ecdsa": key,
        "both.pem": certificate * 500 + key,
        "account.json": b'{"private_key": "-----BEGIN PRIVATE KEY-----"}',
    }
    public = {".well-known/security.txt": b"1", "ca.pem": certificate, "example.env": b"1", "howto.txt": b"See " + key}
    for name, content in (secret | public).items():
        assert (await node.server.ask("PUT", f"/photos/{quote(name)}", content)).status == 200
    for name, content in (secret | public).items():
        escaped = "".join(f"%{byte:02x}" for byte in name.encode())
        for host, path in (
            ("localhost", f"/photos/{quote(name)}"),
            ("photos.localhost", f"/{escaped}"),
            ("www.example.org", f"/{quote(name)}"),
        ):
            assert (await node.get(path, host)).status == (404 if name in secret else 200), (host, path)
        assert (await node.server.ask("GET", f"/photos/{quote(name)}")).body == content
    assert [(await node.get(path, "photos.localhost")).status for path in ("/.git", "/.git/")] == [404, 404]
    assert await list_withheld(node.server.files, "photos") == (sorted(secret), True)


@pytest.mark.autojump
async def test_a_node_that_may_have_missed_a_revocation_refuses_keys_and_serves_visitors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await website(tmp_path, monkeypatch)
    ledger, node.leader.has_quorum = node.server.ledger, False
    for ledger.voters, ledger.unapplied, status in (("abc", 0, 503), ("ab", 1, 503), ("b", 0, 503), ("ab", 0, 200)):
        await trio.sleep(PURGE_DELAY_S)
        assert (await node.get("/photos/a")).status == 200
        assert (await node.server.ask("GET", "/photos/a")).status == status


def test_the_first_matching_cors_rule_decides() -> None:
    rules = (CorsRule(("https://*.a.test",), ("PUT",), ("x-amz-*",), max_age_s=0), CorsRule(("*",), ("GET",)))
    assert cors_headers(rules, "https://b.a.test", "PUT", ["x-amz-date"]) == {
        "access-control-allow-origin": "https://b.a.test",
        "access-control-allow-credentials": "true",
        "access-control-allow-methods": "PUT",
        "access-control-allow-headers": "x-amz-date",
        "access-control-max-age": "0",
    }
    assert cors_headers(rules, "null", "GET") == {
        "access-control-allow-origin": "*",
        "access-control-allow-methods": "GET",
    }
    assert not cors_headers(rules, "https://b.a.test", "PUT", ["content-type"])
    assert not cors_headers(rules, "https://b.a.test.example", "PUT")
