"""Deny by default, enumerated from the code: every method has a role, and each refuses whoever has a smaller one."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.errors import RefusedError
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.rpc.tunnel import Tunnel, local_tunnel
from mesh.security.trust import TrustedPeer, TrustStore
from tests.tools.declared import methods, tunnels
from tests.tools.examples import example_of
from tests.unit.mesh.nodes import make_nodes, running
from tests.unit.mesh.ways_in import WAYS, is_meant, ways_in

FOR_UNTRUSTED = {"gossip.stream-probe", "untrusted.fetch-orders", "untrusted.fetch-bundle", "gateway.demand"}
FOR_UNTRUSTED |= {"untrusted.fetch-package-lock", "untrusted.fetch-dependency-lock"}
"""An untrusted member may only probe a node, fetch its own orders, sources and locks, and report demand for apps."""

TUNNELS_FOR_UNTRUSTED = {"ingress-public", "mesh.join", "mesh.landing", "s3.app", "sql.app"}
"""All that it may open: to a public app, for a joining node, for a relayed link, and to its own apps' database."""

OF_UNTRUSTED = {
    "quota.await-traffic",
    "gossip.stream-probe",
    *("guest.introduce", "guest.keep", "guest.fetch", "guest.ask", "guest.list", "guest.drop", "guest.prove"),
    *("app.exec", "app.logs", "hosted.started-with", "untrusted.await-report", "untrusted.offer-orders"),
    *("sleep.await-activity", "standalone.list-builds", "standalone.fetch-build"),
}
"""The only things that it is asked: nobody goes by its word on anything else."""

CALLERS = {
    "stranger": None,
    "untrusted": (False, False),
    "observer": (True, False),
    "voter": (True, True),
}
ENOUGH = {
    Role.ANYONE: {"stranger", "untrusted", "observer", "voter"},
    Role.MEMBER: {"untrusted", "observer", "voter"},
    Role.TRUSTED: {"observer", "voter"},
    Role.VOTER: {"voter"},
}


METHODS = methods()
"""That these are what real nodes answer is seen in `acceptance/test_rpc_authorization.py`."""


def test_every_method_has_a_role_and_none_is_for_anyone() -> None:
    assert {"bundle.fetch", "chunks.fetch"} <= METHODS.keys(), "though their constants have one name"
    assert not [method.name for method in METHODS.values() if method.role is Role.ANYONE]
    assert {method.name for method in METHODS.values() if method.role is Role.MEMBER} == FOR_UNTRUSTED
    assert {method.name for method in METHODS.values() if method.allow_untrusted} == OF_UNTRUSTED
    assert {kind for kind, role in tunnels().items() if role not in (Role.TRUSTED, Role.VOTER)} == TUNNELS_FOR_UNTRUSTED
    assert Role.ANYONE not in tunnels().values()


def test_every_method_bounds_its_messages() -> None:
    for method in METHODS.values():
        limits = method.codec.limits
        assert 0 < limits.total_bytes_max <= 64 * 1024 * 1024, method.name
        assert 0 < limits.items_max <= 100_000, method.name


def trust_of(caller: str) -> TrustStore:
    who = CALLERS[caller]
    if who is None:
        return TrustStore()
    return TrustStore([TrustedPeer(NodeId("caller"), b"k" * 32, b"c", "caller", *who)])


def register(server: RpcServer, method: Method[Any, Any], asked: list[str]) -> None:
    """Answer it, and note its name each time."""

    def take(_caller: Caller, _request: Any) -> Any:
        asked.append(method.name)
        return method.response and example_of(method.response, method.codec)

    async def unary(caller: Caller, request: Any) -> Any:
        return take(caller, request)

    async def stream(caller: Caller, request: Any) -> Any:
        yield take(caller, request)

    handlers: dict[CallType, Any] = {CallType.UNARY: unary, CallType.STREAM: stream, CallType.ONE_WAY: take}
    if method.name == "ledger.proposals":
        server.register_inline(method, lambda caller, request, give: give(take(caller, request)))
    else:
        server.register(method, handlers[method.call_type])


@pytest.mark.parametrize("caller", CALLERS)
async def test_no_way_over_the_wire_leads_past_the_role(caller: str, tmp_path: Path) -> None:
    """The caller was a voter when its link and its line were opened: what counts is what it is now."""
    first, second = make_nodes(tmp_path, 2)
    asked: list[str] = []
    known = (*METHODS.values(), replace(METHODS["chunks.fetch"], name="for.voters", role=Role.VOTER))
    for method in known:
        register(second.server, method, asked)
    async with running([first, second]), ways_in(first, second.id, second.address) as ways:
        who = CALLERS[caller]
        second.trust.update([first.member(trusted=who[0], voter=who[1])] if who else [])
        for method in (*known, replace(METHODS["chunks.fetch"], name="not.declared")):
            may = method in known and caller in ENOUGH[method.role]
            request = example_of(method.request, method.codec)
            assert ways.link.notify(method.priority, method.encode_oneway(request))  # the question comes behind it
            served = int(may and method.call_type is CallType.ONE_WAY)
            for way in WAYS:
                code = await ways.ask(way, method, method.codec.encode(request))
                assert (code == "") == is_meant(way, method) if may else code == "refused", (method.name, way, code)
                served += code == ""
                assert asked == [method.name] * served, way
            asked.clear()


@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("name", METHODS)
async def test_a_method_is_refused_to_whoever_is_too_little(name: str, caller: str) -> None:
    method = METHODS[name]
    asked: list[str] = []
    server = RpcServer()
    register(server, method, asked)
    trust, who = trust_of(caller), Caller(NodeId("caller"), inf)
    try:
        match method.call_type:
            case CallType.UNARY:
                await server.call_local(trust, who, method, None)
            case CallType.STREAM:
                async for _ in server.stream_local(trust, who, method, None):
                    break
            case CallType.ONE_WAY:
                await trio.lowlevel.checkpoint()
                server.notify_local(trust, who, method, None)
    except RefusedError:
        assert caller not in ENOUGH[method.role]
        assert asked == []
    else:
        assert caller in ENOUGH[method.role]
        assert asked == [name]


@pytest.mark.parametrize("caller", CALLERS)
async def test_a_tunnel_is_refused_to_whoever_is_too_little_and_so_is_one_of_no_known_kind(caller: str) -> None:
    server, opened = RpcServer(), trio.Event()

    async def accept_relayed(_caller: Caller, _header: bytes, tunnel: Tunnel) -> None:
        opened.set()
        await tunnel.send_all(b"here")

    server.register_tunnel("ingress", Role.TRUSTED, accept_relayed)
    asked = trust_of(caller), Caller(NodeId("caller"), inf)
    async with trio.open_nursery() as nursery:
        for kind in ("ingress", "ingres", "ingress-", ""):
            may = kind == "ingress" and caller in ENOUGH[Role.TRUSTED]
            try:
                await nursery.start(server.serve_local_tunnel, *asked, kind, b"", local_tunnel()[1])
            except RefusedError:
                assert not may
            else:
                assert may
        nursery.cancel_scope.cancel()
    assert opened.is_set() == (caller in ENOUGH[Role.TRUSTED])


async def test_a_method_that_nobody_registered_is_refused_like_one_that_is_not_allowed() -> None:
    server, who = RpcServer(), Caller(NodeId("caller"), inf)
    for method in METHODS.values():
        if method.call_type is CallType.UNARY:
            with pytest.raises(RefusedError):
                await server.call_local(trust_of("voter"), who, method, None)
