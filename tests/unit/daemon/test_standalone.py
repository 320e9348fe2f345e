"""The parts of standalone nodes: the index, the variable, the order of precedence, and the keeper's folder."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from consensus.ledger.features.standalone import Contents, SavedObject
from daemon.base.changes import ChangeSignal
from daemon.edge.hosted.startup import read_variables
from daemon.edge.standalone import index as layout
from daemon.edge.standalone.build_collector import BuildCollector
from daemon.edge.standalone.build_server import AWAKE_S_MAX, BuildServer
from daemon.edge.standalone.folder import FolderWriter
from daemon.edge.standalone.index import INDEX_NAME, INDEXES, Index, SignedIndex, name_of, open_index, seal_index
from daemon.edge.standalone.location import Location, decode_location, encode_location
from daemon.edge.standalone.messages import BUILDS_MAX, BuildList
from daemon.edge.untrusted.held_orders import HeldOrders
from daemon.edge.untrusted.orders import Orders, OrdersVersion
from daemon.files.remotes import read_access
from daemon.files.remotes.login import new_login
from mesh.errors import ExhaustedError, RefusedError, UnavailableError, UsageError
from mesh.names import MeshId, NodeId
from mesh.security.identity import Identity, create_identity, encrypt_to
from tests.e2e.s3_double import S3Double
from tests.e2e.storage_double import Request, Response
from tests.e2e.supabase import SupabaseDouble
from tests.unit.daemon.test_hosted_start import IDENTITY, MEMBERS

MESH, FOLDER = MeshId("m" * 26), "ab" * 16


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> list[Identity]:
    return [create_identity(tmp_path_factory.mktemp(name)) for name in ("keeper", "box", "other")]


def test_only_an_index_that_a_known_member_signed_for_this_node_is_accepted(nodes: list[Identity]) -> None:
    keeper, box, other = nodes
    index, signers = Index(MESH, box.node_id, 1, 7, b"the orders"), {keeper.node_id: keeper.public_key}
    sealed, encoded = seal_index(index, keeper, box.public_key), INDEXES.encode(index)
    assert open_index(sealed, box, MESH, signers) == index
    assert b"the orders" not in sealed

    def signed_as_keeper(signature: bytes) -> bytes:
        return encrypt_to(box.public_key, INDEXES.encode(SignedIndex(keeper.node_id, signature, encoded)))

    altered = [sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :] for at in range(len(sealed))]
    for why, contents in {
        "altered or truncated": [*altered, sealed[:-1], sealed + b"x", b""],
        "is for another node": [seal_index(index, keeper, other.public_key)],
        "signed for another node or mesh": [
            seal_index(replace(index, node_id=other.node_id), keeper, box.public_key),
            seal_index(replace(index, mesh_id=MeshId("n" * 26)), keeper, box.public_key),
        ],
        "signer is not among": [seal_index(index, other, box.public_key), seal_index(index, box, box.public_key)],
        "signature is invalid": [
            signed_as_keeper(other.sign(layout.DOMAIN, encoded)),
            signed_as_keeper(keeper.sign(b"another purpose", encoded)),
        ],
        "malformed": [encrypt_to(box.public_key, encoded), encrypt_to(box.public_key, b"text")],
        "larger than": [bytes(layout.INDEX_BYTES_MAX + 1)],
    }.items():
        for content in contents:
            with pytest.raises(RefusedError, match=why):
                open_index(content, box, MESH, signers)
    with pytest.raises(ExhaustedError):
        seal_index(replace(index, orders=bytes(layout.INDEX_BYTES_MAX)), keeper, box.public_key)


def test_only_the_part_that_the_index_names_is_accepted(nodes: list[Identity]) -> None:
    _, box, other = nodes
    part, foreign = encrypt_to(box.public_key, b"content"), encrypt_to(other.public_key, b"content")
    assert len(part) == len(b"content") + layout.SEAL_BYTES
    assert layout.open_part(part, name_of(part), box) == b"content"
    for content in (None, part[:-1], foreign, encrypt_to(box.public_key, b"anyone can encrypt this")):
        with pytest.raises(RefusedError):
            layout.open_part(content, name_of(part), box)
    with pytest.raises(RefusedError, match="another node"):
        layout.open_part(foreign, name_of(foreign), box)


def test_the_variable_is_checked_at_the_start_and_never_quoted() -> None:
    location = Location("supabase", (("bucket", "b"),), (("key", "quiet"),), "freecloud/m/", FOLDER)
    value = encode_location(location)
    assert decode_location(f'FREECLOUD_STANDALONE="{value}"\n') == location
    start = read_variables(IDENTITY, MEMBERS, value)
    assert start.configure({}, {}).standalone == value
    assert "quiet" not in repr(location) and value not in repr(start) + repr(start.configure({}, {}))
    assert not read_variables(IDENTITY, MEMBERS, "off").standalone
    for wrong, why in ((value[:-3], "truncated"), (IDENTITY, "the value of FREECLOUD_IDENTITY"), ("x", "fcs_")):
        with pytest.raises(UsageError, match=why):
            read_variables(IDENTITY, MEMBERS, wrong)


async def test_orders_from_a_link_win_over_any_from_the_bucket() -> None:
    held = HeldOrders(NodeId("box"), running_apps=set, on_change=lambda: None)
    saved, newer, live = (Orders(suffixes=(name,)) for name in ("saved", "newer", "live"))
    assert held.accept_saved(OrdersVersion(5, 900, b"a"), saved)
    assert not held.accept_saved(OrdersVersion(5, 899, b"b"), newer)
    assert held.accept_saved(OrdersVersion(5, 901, b"b"), newer)
    held.accept(OrdersVersion(1, 3, b"c"), live)
    assert not held.accept_saved(OrdersVersion(9, 999, b"a"), saved)
    assert (held.orders, held.applied()) == (live, 901), "the bucket's replicas are stopped, whatever their index"


async def test_a_removed_node_takes_no_orders_from_the_bucket() -> None:
    held = HeldOrders(NodeId("box"), running_apps=set, on_change=lambda: None)
    held.forget_secrets()
    assert not held.accept_saved(OrdersVersion(1, 1, b"a"), Orders())


@pytest.mark.autojump
async def test_an_unsaved_build_keeps_the_node_awake_for_a_limited_time(tmp_path: Path) -> None:
    builds, saved = {"first": "web"}, {"first"}
    runner: Any = SimpleNamespace(portable_builds=lambda: builds)
    reader: Any = SimpleNamespace(has=saved.__contains__)
    server = BuildServer(runner, reader, b"", tmp_path / "packed")
    assert not server.awaits_upload()
    builds["second"] = "web"
    assert server.awaits_upload()
    await trio.sleep(AWAKE_S_MAX + 1)
    assert not server.awaits_upload()
    builds["third"] = "web"
    assert server.awaits_upload()
    saved.update(builds)
    assert not server.awaits_upload()


class MemoryBucket:
    """A double of a keeper's child process."""

    def __init__(self) -> None:
        self.objects: dict[bytes, bytes] = {}

    async def put_in(self, folder: str, name: bytes, content: bytes) -> None:
        self.objects[name] = content

    async def delete_in(self, folder: str, name: bytes) -> None:
        self.objects.pop(name, None)

    async def list_in(self, folder: str) -> dict[bytes, int]:
        return {name: len(content) for name, content in self.objects.items()}


async def parts(count: int, then: Any = None) -> AsyncIterator[bytes]:
    for _ in range(count):
        yield os.urandom(10)
    if then is not None:
        await then()


async def test_a_sweep_spares_what_is_indexed_or_being_uploaded() -> None:
    bucket = MemoryBucket()
    writer = FolderWriter(bucket, "far", FOLDER, (), lambda: 1000)
    await writer.put_index(b"index")
    await writer.upload("old", "web", parts(2))
    indexed = [writer.objects.pop("old")]
    bucket.objects[b"x" * 32] = b"left by a crash"
    await writer.upload("new", "web", parts(3, lambda: writer.sweep(indexed)))
    assert len(bucket.objects) == 1 + 2 + 3
    await writer.sweep([])
    assert bucket.objects.keys() == {INDEX_NAME, *layout.names_in(writer.objects["new"])}
    assert await writer.drop_lost() == []
    bucket.objects[layout.names_in(writer.objects["new"])[1]] = b"short"
    assert [each.name for each in await writer.drop_lost()] == ["new"]
    assert not writer.objects


async def test_failed_uploads_do_not_pile_up_or_exceed_the_cap() -> None:
    async def fail() -> None:
        raise UnavailableError("the link closed")

    bucket = MemoryBucket()
    writer = FolderWriter(bucket, "far", FOLDER, (), lambda: 35)
    for _ in range(3):
        with pytest.raises(UnavailableError):
            await writer.upload("build", "web", parts(2, fail))
    assert len(bucket.objects) == 2
    with pytest.raises(ExhaustedError, match="has reached its cap"):
        await writer.upload("build", "web", parts(9))
    assert (len(bucket.objects), writer.objects) == (3, {})


async def test_a_build_stays_while_its_replica_starts_and_counts_as_unsaved_once_it_is_refused() -> None:
    build = SavedObject("build", "web", 10, b"p" * 32)
    writer = FolderWriter(MemoryBucket(), "far", FOLDER, [build], lambda: 1000)
    core: Any = None
    collector = BuildCollector(
        core,
        NodeId("box"),
        FOLDER,
        writer,
        contents=lambda: Contents(objects=(build,), built=(7,)),
        replicas=lambda: {7: "web"},
        doubt=lambda: None,
    )
    starting = BuildList(FOLDER, builds=(), ready=())
    assert await collector._save(starting) == []
    assert (writer.objects, collector.built) == ({"build": build}, {7})
    await collector._save(replace(starting, refused=(build.parts,)))
    assert (writer.objects, collector.built) == ({}, set())
    too_many = tuple((f"build{number}", "web") for number in range(BUILDS_MAX + 1))
    assert "more than" in (await collector._save(replace(starting, builds=too_many)))[0]


@pytest.mark.autojump
async def test_a_build_is_dropped_when_its_withdrawn_replica_has_exited():
    builds = tuple(SavedObject(name, "web", 10, b"p" * 32) for name in ("old", "new"))
    writer, replicas = FolderWriter(MemoryBucket(), "far", FOLDER, builds, lambda: 1000), {7: "web", 8: "web"}
    core = MagicMock(change_signal=ChangeSignal())
    call = core.peers.call = AsyncMock(return_value=BuildList(FOLDER, (("old", "web"), ("new", "web")), (7, 8)))
    collector = BuildCollector(
        core,
        NodeId("box"),
        FOLDER,
        writer,
        contents=lambda: Contents(bytes(replicas), objects=builds),
        replicas=lambda: replicas,
        doubt=lambda: None,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(collector.run)
        await trio.sleep(1)
        del replicas[7]
        core.change_signal.notify()
        await trio.sleep(70)
        assert writer.objects.keys() == {"old", "new"}
        call.return_value = BuildList(FOLDER, (("new", "web"),), (8,))
        await trio.sleep(3600)
        assert writer.objects.keys() == {"new"}
        call.reset_mock()
        await trio.sleep(24 * 3600)
        call.assert_not_called()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("serve", [S3Double, SupabaseDouble])
def test_a_public_url_and_a_read_only_key_pass_the_test_and_leave_nothing(serve: Any) -> None:
    with serve() as service:
        login = new_login(service.kind, service.settings, "freecloud/m/", service.credential)
        read_access.check_reading(login, read_access.private_location(login, FOLDER, service.read_only))
        service.is_public = True
        public = read_access.public_location(login, FOLDER, service.public_url)
        read_access.check_reading(login, public)
        reader = public.open(30.0)
        assert reader.get(public.key_of(INDEX_NAME)) is None
        reader.close()
        assert not service.objects
        with pytest.raises(RefusedError, match="the remote's own"):
            read_access.private_location(login, FOLDER, service.credential)


@pytest.mark.parametrize(("method", "why"), [("POST", "it can write"), ("DELETE", "it can delete")])
def test_a_second_key_that_can_change_the_bucket_is_refused(method: str, why: str) -> None:
    class Generous(SupabaseDouble):
        def _gateway(self, request: Request) -> Response | None:
            return None if request.method == method else super()._gateway(request)

    with Generous() as service:
        login = new_login(service.kind, service.settings, "freecloud/m/", service.credential)
        with pytest.raises(RefusedError, match=why):
            read_access.check_reading(login, read_access.private_location(login, FOLDER, service.read_only))
        assert not service.objects
