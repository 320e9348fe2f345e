"""Files over HTTP: what a path means, what is refused before it does harm, and what a reader is told."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
import trio

from consensus.layout.state import Offer
from consensus.ledger.records import ApiToken
from daemon.api.app import Api
from daemon.api.services import Services
from daemon.config.config import Config
from daemon.config.serving_limits import OBJECT_BYTES_MAX
from daemon.files.capacity import check_room
from daemon.local.refusals import Refusals
from daemon.startup.features import OPERATIONS
from daemon.web.auth import make_token
from mesh.errors import ExhaustedError, NoQuorumError
from mesh.http.asgi import asgi_handler
from mesh.http.limits import HttpLimits
from mesh.job import Jobs
from mesh.levels import GATE
from storage.chunks.chunk_store import ChunkStatistics
from storage.index.indexes import ANONYMOUS_REFRESHES_MAX
from storage.maintenance.expiry import Expirer
from storage.objects.service import Files
from storage.objects.versions import Versions
from tests.unit.api.test_app import some_time
from tests.unit.consensus.test_ledger_state import HOUR
from tests.unit.http.served import END, wire_to
from tests.unit.storage.fake_files import fake_files


class Client:
    """Asks byte by byte as it is told, with the right token."""

    def __init__(self, api: Api, token: str, services: Any) -> None:
        self._api = api
        self._token = token
        self.files: Files = services.files
        self.tokens: dict[str, Any] = services.ledger.state.tokens
        self.offers: dict[str, Any] = services.ledger.state.layout.capacities
        self.ledger = services.ledger
        self.clock = services.leaders_clock
        self.keys = services.keys
        self.asked = 0

    async def ask(
        self, method: str, path: str, body: bytes = b"", announced_bytes: int = 0, **fields: str
    ) -> tuple[int, dict[str, str], bytes]:
        lines = [f"{name.replace('_', '-')}: {value}\r\n" for name, value in fields.items()]
        head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {self._token}\r\n{''.join(lines)}"
        async with wire_to(asgi_handler(self._api), HttpLimits(body_bytes_max=OBJECT_BYTES_MAX)) as wire:
            length = f"Content-Length: {announced_bytes or len(body)}"
            await wire.send(f"{head}Connection: close\r\n{length}\r\n\r\n".encode() + body)
            answer = await wire.receive_to_end()
        told, _, content = answer.partition(END)
        status, *rest = told.decode().split("\r\n")
        listed = [line.partition(": ")[::2] for line in rest]
        assert len(dict(listed)) == len(listed), f"a field was told twice: {listed}"
        return int(status.split()[1]), dict(listed), content

    def kept(self) -> dict[str, int]:
        """The keys of the bucket, and how much each holds."""
        return {
            one.key: one.content.size_bytes
            for one in self.files.page("photos", prefix="", delimiter="", after="", limit=1000).objects
        }


@asynccontextmanager
async def api(folder: Path) -> AsyncIterator[Client]:
    files, ledger, keys = fake_files(folder)
    text, token_id, secret_hash = make_token(b"certificate")
    ledger.state.tokens[token_id] = ApiToken(token_id, "ci", secret_hash, ("data",), 0, HOUR)
    services = SimpleNamespace(
        config=Config(home=folder, name="n1"),
        addresses={"http": "127.0.0.1:6780"},
        ledger=ledger,
        leaders_clock=SimpleNamespace(now_ms=some_time),
        refusals=Refusals(lambda kind, text: None),
        headroom=SimpleNamespace(check_addition=lambda: None, check_data_addition=lambda: None),
        files=files,
        keys=keys,
        versions=Versions(files),
        expirer=Expirer(files, ledger, some_time, Jobs(), lambda kind, text: None, boottime=lambda: 0.0),
        cdn=SimpleNamespace(access=lambda bucket_id: (False, False)),
        identity=SimpleNamespace(node_id="a"),
        chunks=SimpleNamespace(statistics=lambda: ChunkStatistics(1, 1 << 40, 0)),
        started_at=0.0,
    )
    ledger.state.layout = SimpleNamespace(capacities={})
    ledger.state.active_members = dict
    client = Client(Api(cast(Services, cast(Any, services)), OPERATIONS), text, services)
    await files.make_bucket("photos", deadline=1)
    assert (await client.ask("PUT", "/v1/buckets/photos/a", b"0123456789", Cache_Control="max-age=60"))[0] == 200
    yield client


@pytest.mark.autojump
async def test_an_escaped_slash_in_a_buckets_name_means_no_object(tmp_path: Path) -> None:
    """`storage mb photos/a` would empty the object a, and `storage rb photos/a` remove it."""
    async with api(tmp_path) as client:
        for method in ("PUT", "DELETE", "GET"):
            status, _, told = await client.ask(method, "/v1/buckets/photos%2Fa")
            assert (status, b"invalid bucket name photos/a" in told) == (400, True)
        assert client.kept() == {"a": 10}
        assert (await client.ask("PUT", "/v1/buckets/photos/b%2Fc//..%3F", b"1"))[0] == 200
        assert client.kept() == {"a": 10, "b/c//..?": 1}


@pytest.mark.autojump
async def test_a_version_without_a_name_is_not_the_object(tmp_path: Path) -> None:
    """`storage rm a --version "$VERSION"`, where nothing is in the variable, would remove all that there is."""
    async with api(tmp_path) as client:
        for method in ("GET", "DELETE"):
            status, _, told = await client.ask(method, "/v1/buckets/photos/a?version=")
            assert (status, b"invalid version id" in told) == (400, True)
        assert client.kept() == {"a": 10}


@pytest.mark.autojump
async def test_two_keys_that_are_no_text_are_not_the_same_one(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        for key in ("caf%E9", "caf%E8"):
            assert (await client.ask("PUT", f"/v1/buckets/photos/{key}", b"1"))[0] == 400
        assert client.kept() == {"a": 10}


@pytest.mark.autojump
async def test_a_part_is_not_taken_for_the_whole_nor_an_empty_condition_for_none(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        for fields in ({"Content_Range": "bytes 5-9/10"}, {"If_Match": ""}):
            assert (await client.ask("PUT", "/v1/buckets/photos/a", b"56789", **fields))[0] == 400
        assert (await client.ask("DELETE", "/v1/buckets/photos/a", If_Match=""))[0] == 400
        assert client.kept() == {"a": 10}


@pytest.mark.autojump
async def test_a_reader_is_told_what_the_writer_said_and_goes_on_where_it_stopped(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        path = "/v1/buckets/photos/a"
        status, fields, content = await client.ask("GET", path)
        assert (status, fields["cache-control"], content) == (200, "max-age=60", b"0123456789")
        for same in (fields["etag"], fields["last-modified"]):
            status, part, content = await client.ask("GET", path, Range="bytes=7-", If_Range=same)
            assert (status, part["content-range"], content) == (206, "bytes 7-9/10", b"789")
        for other in ('"other"', "Sun, 06 Nov 1994 08:49:37 GMT"):
            assert (await client.ask("GET", path, Range="bytes=7-", If_Range=other))[::2] == (200, b"0123456789")
        status, head, content = await client.ask("HEAD", path)
        assert (status, head["content-length"], content) == (200, "10", b"")
        assert (await client.ask("GET", path, If_None_Match=fields["etag"]))[::2] == (304, b"")
        status, refusal, _ = await client.ask("GET", path, Range="bytes=10-")
        assert (status, refusal["content-range"]) == (416, "bytes */10")


@pytest.mark.autojump
async def test_whose_token_was_revoked_meanwhile_neither_reads_on_nor_writes(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        tokens = client.tokens

        async def revoked() -> int:
            """Asked when the token is looked up, and again when the bytes are there."""
            if client.asked:
                tokens.clear()
            client.asked += 1
            return 1000

        client.clock.now_ms = revoked
        known = dict(tokens)
        for method, body in (("GET", b""), ("PUT", b"other")):
            tokens.update(known)
            client.asked = 0
            assert (await client.ask(method, "/v1/buckets/photos/a", body))[0] in (401, 403)
        assert client.kept() == {"a": 10}


@pytest.mark.autojump
async def test_a_bucket_with_a_quota_says_when_it_is_full(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        for quota in ("ten", "-1", "1" * 17):
            assert (await client.ask("PUT", f"/v1/buckets/films?quota_bytes={quota}"))[0] == 400
        assert (await client.ask("PUT", "/v1/buckets/films?quota_bytes=10"))[0] == 200
        assert (await client.ask("PUT", "/v1/buckets/films/a", b"12345678"))[0] == 200
        status, _, told = await client.ask("PUT", "/v1/buckets/films/b", b"123")
        assert (status, json.loads(told)["code"]) == (507, "limit.quota")
        assert (await client.ask("PATCH", "/v1/buckets/films", b'{"quota_bytes": 11}'))[0] == 200
        assert (await client.ask("PUT", "/v1/buckets/films/b", b"123"))[0] == 200
        assert (await client.ask("PATCH", "/v1/buckets/none", b'{"quota_bytes": 11}'))[0] == 404
        told = (await client.ask("GET", "/v1/buckets"))[2]
        quotas = {bucket["name"]: bucket["quota_bytes"] for bucket in json.loads(told)["buckets"]}
        assert quotas == {"films": 11, "photos": None}


@pytest.mark.autojump
async def test_nobody_sends_for_days_what_there_is_no_room_for(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        client.offers.update({name: SimpleNamespace(weight=3 * 1024 * 1024) for name in ("a", "b", "c")})
        status, _, told = await client.ask("PUT", "/v1/buckets/photos/b", announced_bytes=5 << 40)
        assert (status, json.loads(told)["detail"]) == (507, "the nodes have room for 4.5 TiB with two copies")
        assert "freecloud storage min-copies photos 1" in json.loads(told)["hint"]
        assert client.kept() == {"a": 10}


async def test_what_compresses_leaves_more_room_than_its_size_tells() -> None:
    """Of three nodes with 3 TiB each, this one's third is taken by 30 TiB of logs."""

    async def refresh(bucket: str, *, allow_stale: bool) -> None:
        await trio.lowlevel.checkpoint()

    async def has_room(announced_bytes: int, held_bytes: int) -> bool:
        services = SimpleNamespace(
            ledger=SimpleNamespace(
                state=SimpleNamespace(
                    members={},
                    active_members=dict,
                    layout=SimpleNamespace(capacities=dict.fromkeys("abc", Offer(3 << 20, True))),
                )
            ),
            identity=SimpleNamespace(node_id="a"),
            chunks=SimpleNamespace(statistics=lambda: ChunkStatistics(1, 1 << 40, 0)),
            files=SimpleNamespace(
                indexes=SimpleNamespace(
                    refresh=refresh,
                    available_buckets=lambda: [SimpleNamespace(name="logs", size_bytes=held_bytes, min_copies=2)],
                )
            ),
        )
        try:
            await check_room(services, services.chunks, services.files, announced_bytes, "logs")
        except ExhaustedError:
            return False
        return True

    assert [await has_room(size << 40, 30 << 40) for size in (3, 4)] == [True, False]
    assert await has_room(4 << 40, 0), "what was removed a moment ago is about to go"


@pytest.mark.autojump
async def test_links_are_made_and_refused_by_fresh_copies_but_not_without_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with api(tmp_path) as client:
        refresh = AsyncMock(side_effect=lambda: client.keys.renew(2) or 0.0)
        monkeypatch.setattr(client.files.indexes, "refresh_ledger", refresh)
        monkeypatch.setattr(client.files.indexes, "refresh", AsyncMock(return_value=0.0))  # as of a group
        wanted = json.dumps({"bucket": "photos", "key": "a", "life_ms": 1000}).encode()
        made = await client.ask("POST", "/v1/shares", wanted, Content_Type="application/json")
        link = json.loads(made[2])["url"].removeprefix("http://127.0.0.1:6780")
        for generation in (2, 1):  # at a node that has heard of the new key, and at one that has not
            client.keys.renew(generation)
            assert (await client.ask("GET", link))[0] == 200
        for _ in range(2 * ANONYMOUS_REFRESHES_MAX):
            assert (await client.ask("GET", link + "0"))[0] == 403
        assert refresh.await_count == 3 + ANONYMOUS_REFRESHES_MAX


@pytest.mark.autojump
async def test_a_bug_is_logged_without_the_bucket_and_the_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with api(tmp_path) as client:
        monkeypatch.setattr(client.files, "refresh", AsyncMock(side_effect=KeyError("heron")))
        for path in ("/v1/buckets/photos/heron", "/v1/versions/photos"):
            assert (await client.ask("GET", path))[0] == 500
    assert "KeyError" in caplog.text and "in get_object" in caplog.text
    assert "photos" not in caplog.text and "heron" not in caplog.text


@pytest.mark.autojump
@pytest.mark.parametrize("path", ["buckets/photos/a", "buckets/photos", "versions/photos", "uploads/photos"])
async def test_a_copy_that_may_be_old_is_read_only_on_request(tmp_path: Path, path: str) -> None:
    async with api(tmp_path) as client:
        client.ledger.stale, client.ledger.leader = NoQuorumError("nobody leads"), None
        assert (await client.ask("GET", f"/v1/{path}"))[0] == 200, "the other of two voters can commit nothing"
        for client.ledger.voters, client.ledger.unapplied in (("abc", 0), ("ab", 1)):
            status, _, content = await client.ask("GET", f"/v1/{path}")
            assert (status, json.loads(content)["code"]) == (503, "no-quorum")
            status, headers, _ = await client.ask("GET", f"/v1/{path}?stale=true")
            assert (status, "freecloud-no-quorum-for" in map(str.lower, headers)) == (200, True)


@pytest.mark.autojump
@pytest.mark.parametrize(("level", "entries"), [(30, 3), (31, 1)])
async def test_settings_change_in_one_entry_and_a_rule_leaves_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, level: int, entries: int
) -> None:
    monkeypatch.setattr(GATE, "_read_level", lambda: level)
    async with api(tmp_path) as client:

        async def change(**wanted: object) -> int:
            return (await client.ask("PATCH", "/v1/buckets/photos", json.dumps(wanted).encode()))[0]

        before = client.ledger.applied
        assert await change(quota_bytes=50, versioning="on", expiry=[{"prefix": "a", "after_s": 5}]) == 200
        assert client.ledger.applied == before + entries
        for rule in ({"prefix": "b", "after_s": 6}, {"prefix": "c", "old_after_s": 0}, {"prefix": "b"}):
            assert await change(expiry_rule=rule) == 200
        assert await change(expiry_rule={"prefix": "a", "after_s": 0}) == 400
        bucket = client.files.bucket("photos")
        assert (bucket.quota_bytes, bucket.settings.versioning.value) == (50, "on")
        assert [each.prefix for each in bucket.settings.expiry] == ["a", "c"]


@pytest.mark.autojump
async def test_settings_with_a_wrong_part_change_nothing(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        before = client.files.bucket("photos")
        for quota, rule in ((5, {"after_s": -1}), (5, {"never": 1}), (-1, {"after_s": 1})):
            wanted = json.dumps({"quota_bytes": quota, "versioning": "on", "expiry": [rule]})
            assert (await client.ask("PATCH", "/v1/buckets/photos", wanted.encode()))[0] == 400
            assert client.files.bucket("photos") == before


EARLIER, THEN = "Thu, 01 Jan 1970 00:16:39 GMT", "Thu, 01 Jan 1970 00:16:40 GMT"
"""A second before the first object was put, and when it was."""


@pytest.mark.autojump
@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
@pytest.mark.parametrize(
    ("fields", "of_read", "of_change"),
    [
        ({"If_Match": 'W/"tag1"'}, 412, 412),
        ({"If_Match": '"*"'}, 412, 412),
        ({"If_Match": 'W/"other", "tag1"', "If_Unmodified_Since": EARLIER}, 200, 200),
        ({"If_None_Match": "*"}, 304, 412),
        ({"If_None_Match": '"other"', "if_none_match": 'W/"tag1"'}, 304, 412),
        ({"If_None_Match": '"other"', "If_Modified_Since": THEN}, 200, 200),
        ({"If_Unmodified_Since": EARLIER}, 412, 412),
        ({"If_Unmodified_Since": "Thu Jan  1 00:16:39 1970"}, 412, 412),
        ({"If_Unmodified_Since": THEN}, 200, 200),
        ({"If_Unmodified_Since": "yesterday"}, 200, 400),
        ({"If_Modified_Since": THEN}, 304, 200),
        ({"If_Modified_Since": EARLIER}, 200, 200),
    ],
)
async def test_conditions_are_honoured(
    tmp_path: Path, method: str, fields: dict[str, Any], of_read: int, of_change: int
) -> None:
    async with api(tmp_path) as client:
        status = (await client.ask(method, "/v1/buckets/photos/a", **fields))[0]
        assert status == (of_read if method == "GET" else of_change)
        assert (client.kept() == {"a": 10}) == (method == "GET" or status != 200)


@pytest.mark.autojump
@pytest.mark.parametrize(("method", "key"), [("PUT", "a"), ("PUT", "new"), ("DELETE", "a")])
async def test_what_is_put_after_a_date_was_compared_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str, key: str
) -> None:
    async with api(tmp_path) as client:

        async def overtaken(*args: Any, **options: Any) -> Any:
            monkeypatch.undo()
            await client.ask("PUT", f"/v1/buckets/photos/{key}", b"123")
            return await client.files.indexes.change(*args, **options)

        monkeypatch.setattr(client.files.indexes, "change", overtaken)
        assert (await client.ask(method, f"/v1/buckets/photos/{key}", If_Unmodified_Since=THEN))[0] == 412
        assert client.kept()[key] == 3


@pytest.mark.autojump
async def test_a_condition_that_cannot_be_honoured_is_refused(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        for method, path in (
            ("DELETE", "buckets/photos/a?version=null"),
            ("DELETE", "buckets/photos"),
            ("PATCH", "buckets/photos"),
            ("POST", "versions/photos"),
        ):
            status, _, told = await client.ask(method, f"/v1/{path}", If_None_Match="*")
            assert (status, b"conditional headers are not supported" in told) == (400, True)


@pytest.mark.autojump
async def test_a_link_arrives_as_it_was_made_and_no_cache_outlives_it(tmp_path: Path) -> None:
    async with api(tmp_path) as client:

        async def share(key: str, life_ms: int) -> Any:
            wanted = json.dumps({"bucket": "photos", "key": key, "life_ms": life_ms})
            return json.loads((await client.ask("POST", "/v1/shares", wanted.encode()))[2])

        for said, told in (
            ("public, Max-Age=31536000, s-maxage=99, stale-if-error=99", "public, max-age=30, s-maxage=30"),
            ("max-age=5", "max-age=5"),
            ("public", "public, max-age=0"),
        ):
            await client.ask("PUT", "/v1/buckets/photos/..%2Fx", b"1", Cache_Control=said)
            link = (await share("../x", 30_000))["url"].removeprefix("http://127.0.0.1:6780")
            status, fields, _ = await client.ask("GET", link)
            assert (status, fields["cache-control"], "/../" in link) == (200, f"{told}, must-revalidate", False)
        await client.ask("PUT", "/v1/buckets/photos/%2E%2E", b"1")
        assert [(await share(*wrong))["status"] for wrong in (("..", 1000), ("a", 9 * 10**15))] == [400, 400]


@pytest.mark.autojump
async def test_a_put_that_was_overtaken_tells_a_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with api(tmp_path) as client:
        monkeypatch.setattr(client.files, "known", lambda bucket, key: None)
        assert json.loads((await client.ask("PUT", "/v1/buckets/photos/a", b"1"))[2])["modified_at"]


@pytest.mark.autojump
async def test_user_metadata_is_stored_listed_and_changed(tmp_path: Path) -> None:
    path = "/v1/buckets/photos/b"
    async with api(tmp_path) as client:
        await client.ask("PUT", path, bytes(50_000), X_Amz_Meta_Mode="100644", X_Amz_Meta_Mtime="5", Expires="0")
        assert (await client.ask("PATCH", path, X_Amz_Meta_Mode="100755"))[0] == 200
        _, headers, content = await client.ask("GET", path)
        assert (headers["x-amz-meta-mode"], headers["expires"], content) == ("100755", "0", bytes(50_000))
        listed = json.loads((await client.ask("GET", "/v1/buckets/photos?metadata=true"))[2])["objects"]
        assert [each["metadata"] for each in listed] == [{}, {"mode": "100755", "mtime": "5"}]

        assert (await client.ask("PATCH", path, X_Amz_Meta_Mode="0", If_Match='"other"'))[0] == 412
        assert (await client.ask("PATCH", path))[0] == 400
        assert (await client.ask("PATCH", path, X_Amz_Meta_Note="x" * 2040))[0] == 400
        assert (await client.ask("PUT", path, b"2", X_Amz_Meta_Note="x" * 2045))[0] == 400
        assert (await client.ask("GET", path))[1]["x-amz-meta-mode"] == "100755"

        wanted = json.dumps({"bucket": "photos", "key": "b", "life_ms": 60_000}).encode()
        link = json.loads((await client.ask("POST", "/v1/shares", wanted, Content_Type="application/json"))[2])["url"]
        status, headers, _ = await client.ask("GET", link[link.index("/v1/") :])
        assert (status, [name for name in headers if name.startswith("x-amz-")]) == (200, [])


@pytest.mark.autojump
async def test_a_change_of_metadata_adds_no_version_and_takes_no_quota(tmp_path: Path) -> None:
    """A new version for each new modification time would make `--keep` delete the versions with other content."""
    path = "/v1/buckets/photos/b"
    async with api(tmp_path) as client:
        deadline = trio.current_time() + 10
        await Versions(client.files).set_versioning("photos", on=True, deadline=deadline)
        for content in (b"first", b"second"):
            await client.ask("PUT", path, content, X_Amz_Meta_Mtime="1")
        before, stored = client.files.bucket("photos"), client.files.find("photos", "b")
        await client.files.set_quota("photos", before.size_bytes, deadline=deadline)
        await trio.sleep(5)
        assert (await client.ask("PATCH", path, X_Amz_Meta_Mtime="1000"))[0] == 200
        after = client.files.bucket("photos")
        assert (after.old_versions, after.size_bytes, after.weight) == (1, before.size_bytes, before.weight + 3)
        assert client.files.find("photos", "b") == replace(stored, fields=(("x-amz-meta-mtime", "1000"),))
