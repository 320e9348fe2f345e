"""The S3 bucket and listing operations, on a real index behind a double of the Raft log."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote, urlencode
from xml.etree.ElementTree import Element

import pytest
import trio

from mesh.errors import UnavailableError
from storage.objects.versions import Versions
from storage.s3 import buckets, listing
from storage.s3.errors import S3Error
from storage.s3.operation import S3Request
from storage.s3.request import AccessKey
from storage.s3.signature import Authenticated
from storage.s3.xml_text import read_xml
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_signing import head_of
from tests.unit.storage.test_files import PLAIN, stream

KEY = AccessKey("K", "secret", None, False)
Handler = Callable[[S3Request], Any]


class Store:
    def __init__(self, folder: Path) -> None:
        self.files, self.log, _ = fake_files(folder)
        self.reported: list[Exception] = []
        self.context: Any = SimpleNamespace(
            files=self.files,
            versions=Versions(self.files),
            find_key=lambda _: KEY,
            deadline=lambda: 1.0,
            report=self.reported.append,
        )

    async def fill(self, *keys: str, versioned: bool = False) -> None:
        await self.files.make_bucket("photos", deadline=1)
        if versioned:
            await self.context.versions.set_versioning("photos", on=True, deadline=1)
        for key in keys:
            await self.files.put("photos", key, stream(b"x"), PLAIN, change_s=1)

    async def call(self, handler: Handler, root: str, query: dict[str, str], body: str = "") -> Element:
        async def raw_body() -> AsyncIterator[bytes]:
            yield body.encode()

        async def send(message: Any) -> None:
            sent.append(message.get("body", b""))

        sent: list[bytes] = []
        head = head_of("GET", f"http://host/photos?{urlencode(query)}")
        response = await handler(S3Request(self.context, Authenticated(KEY, head, None), raw_body(), "http://h"))
        await response.send(send, head_only=False)
        return read_xml(b"".join(sent), root)

    async def objects(self, query: dict[str, str]) -> Element:
        return await self.call(listing.list_objects, "ListBucketResult", query)

    async def versions(self, query: dict[str, str]) -> Element:
        return await self.call(listing.list_object_versions, "ListVersionsResult", query)

    async def delete(self, *objects: str) -> Element:
        body = "".join(f"<Object>{each}</Object>" for each in objects)
        return await self.call(buckets.delete_objects, "DeleteResult", {}, f"<Delete>{body}</Delete>")


def names_in(page: Element) -> list[str]:
    return sorted(unquote(each.text or "") for each in [*page.findall("*/Key"), *page.findall("*/Prefix")])


def expected(keys: list[str], prefix: str, delimiter: str, marker: str) -> list[str]:
    """List as the S3 reference describes it. A key that repeats stands for several versions."""
    alone, common = [], set()
    for key in keys:
        if key.startswith(prefix):
            before, found, _ = key[len(prefix) :].partition(delimiter or "\0")
            if found:
                common.add(prefix + before + found)
            else:
                alone.append(key)
    return sorted(name for name in [*alone, *common] if name > marker)


@pytest.mark.parametrize("seed", range(4))
async def test_the_pages_of_each_listing_add_up_to_the_model(tmp_path: Path, seed: int) -> None:
    rng, store = random.Random(seed), Store(tmp_path)

    def word(least: int, most: int) -> str:
        return "".join(rng.choices("aa//+ ü\U0001f600", k=rng.randint(least, most)))

    keys = [word(1, 4) for _ in range(50)]
    await store.fill(*keys, versioned=True)
    v2 = {"list-type": "2"}
    kinds = (
        (store.objects, {}, "marker", {"marker": "NextMarker"}, sorted(set(keys))),
        (store.objects, v2, "start-after", {"continuation-token": "NextContinuationToken"}, sorted(set(keys))),
        (
            store.versions,
            {},
            "key-marker",
            {"key-marker": "NextKeyMarker", "version-id-marker": "NextVersionIdMarker"},
            keys,
        ),
    )
    for _ in range(20):
        prefix, delimiter, marker, limit = word(0, 1), rng.choice(["", "/", "a/"]), word(0, 3), rng.randint(1, 6)
        for ask, extra, start, following, stored in kinds:
            query = {"prefix": prefix, "delimiter": delimiter, "max-keys": str(limit), "encoding-type": "url"}
            query |= {start: marker, **extra}
            listed = names_in(page := await ask(query))
            while page.findtext("IsTruncated") == "true":
                assert len(names_in(page)) == limit
                query |= {name: unquote(page.findtext(element, "")) for name, element in following.items()}
                listed += names_in(page := await ask(query))
                assert names_in(page)
            assert listed == expected(stored, prefix, delimiter, marker), query


async def test_a_page_has_at_most_1000_keys_and_may_have_none(tmp_path: Path) -> None:
    store = Store(tmp_path)
    await store.fill("a")
    for ask in (store.objects, store.versions):
        assert (await ask({"max-keys": "5000"})).findtext("MaxKeys") == "1000"
        empty = await ask({"max-keys": "0"})
        assert (names_in(empty), empty.findtext("IsTruncated")) == ([], "false")


@pytest.mark.parametrize(
    "query",
    [
        {"max-keys": "-1"},
        {"max-keys": "²"},
        {"encoding-type": "hex"},
        {"list-type": "3"},
        {"list-type": "2", "continuation-token": "ü"},
        {"list-type": "2", "continuation-token": "_w=="},
    ],
)
async def test_a_bad_parameter_is_refused(tmp_path: Path, query: dict[str, str]) -> None:
    store = Store(tmp_path)
    await store.fill()
    with pytest.raises(S3Error) as raised:
        await store.objects(query)
    assert raised.value.code == "InvalidArgument"


async def test_deleting_each_page_of_versions_misses_none(tmp_path: Path) -> None:
    store = Store(tmp_path)
    await store.fill("a", "a", versioned=True)
    await store.context.versions.set_versioning("photos", on=False, deadline=1)
    await store.files.put("photos", "a", stream(b"the null version"), PLAIN, change_s=1)
    query = {"max-keys": "1"}
    for _ in range(3):
        page = await store.versions(query)
        version_id = page.findtext("Version/VersionId", "")
        await store.delete(f"<Key>a</Key><VersionId>{version_id}</VersionId>")
        query |= {"key-marker": "a", "version-id-marker": version_id}
    assert names_in(await store.versions({})) == []


async def test_delete_objects_reports_each_key(tmp_path: Path) -> None:
    store = Store(tmp_path)
    await store.fill(" a ", "b", versioned=True)
    result = await store.delete("<Key> a </Key>", "<Key>b</Key><ETag>other</ETag>", "<Key>absent</Key>")
    assert [(each.tag, each.findtext("Key"), each.findtext("Code")) for each in result] == [
        ("Deleted", " a ", None),
        ("Error", "b", "PreconditionFailed"),
        ("Deleted", "absent", None),
    ]
    marker_id = (await store.versions({})).findtext("DeleteMarker/VersionId")
    assert marker_id and result[0].findtext("DeleteMarkerVersionId") == marker_id
    assert names_in(await store.objects({})) == ["b"]


@pytest.mark.parametrize("objects", [[], ["<Key>a</Key>"] * 1001, ["<Key>a</Key>", ""]])
async def test_a_malformed_delete_request_deletes_nothing(tmp_path: Path, objects: list[str]) -> None:
    store = Store(tmp_path)
    await store.fill("a")
    with pytest.raises(S3Error) as raised:
        await store.delete(*objects)
    assert raised.value.code == "MalformedXML" and names_in(await store.objects({})) == ["a"]


@pytest.mark.autojump
@pytest.mark.parametrize(("fails", "round_trips"), [(False, 16), (True, 1)])
async def test_1000_deletions_share_round_trips_and_stop_when_the_index_is_unavailable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fails: bool, round_trips: int
) -> None:
    store = Store(tmp_path)
    await store.fill("7")
    propose = store.log.propose

    async def propose_slowly(entry: Any, *, deadline: float) -> Any:
        await trio.sleep(1)
        if fails:
            raise UnavailableError("no leader")
        return await propose(entry, deadline=deadline)

    monkeypatch.setattr(store.log, "propose", propose_slowly)
    result = await store.delete(*(f"<Key>{number}</Key>" for number in range(1000)))
    assert [each.tag for each in result] == ["Error" if fails else "Deleted"] * 1000
    assert trio.current_time() == round_trips and len(store.reported) == fails
