"""A join that cannot work says what to type instead, on either machine."""

from __future__ import annotations

import socket
from dataclasses import replace
from pathlib import Path

import pytest

from daemon.config.config import DEFAULT_ADDRESS, Config
from daemon.config.network_settings import NetworkSettings
from daemon.config.reachability import (
    FROM_HERE_ONLY,
    URL_NOT_YET,
    check_within_reach,
    explained,
    invite_notices,
    own_address_towards,
)
from mesh.errors import UnreachableError, UsageError
from mesh.names import MeshId
from mesh.security.invite import InvitePin, InviteToken

HERE = "127.0.0.1:6700"
CONFIG = Config(Path("/nowhere"), "a")
GATEWAY = replace(CONFIG, network=NetworkSettings(public_url="https://b.example"))


def token_at(*addresses: str) -> InviteToken:
    return InviteToken(MeshId("m" * 26), "ab12", b"s" * 16, (InvitePin(b"k" * 32, b"h" * 32, addresses),))


def test_a_token_that_leads_back_to_the_joiner_is_told_from_one_of_a_neighbour_on_this_machine() -> None:
    with pytest.raises(UnreachableError, match="only on the machine that created it"):
        check_within_reach(CONFIG, HERE, token_at(HERE))
    check_within_reach(CONFIG, "127.0.0.1:6701", token_at(HERE))


def test_who_would_listen_on_loopback_alone_is_told_where_to_listen() -> None:
    with pytest.raises(UsageError, match="only on loopback") as told:
        check_within_reach(CONFIG, HERE, token_at("192.0.2.1:6700"))
    assert "--listen" in told.value.hint


def test_where_to_listen_is_told_with_a_port_that_is_free(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        monkeypatch.setitem(DEFAULT_ADDRESS, "mesh", f"127.0.0.1:{port}")
        host, _, free = own_address_towards("127.0.0.1:1").rpartition(":")
    assert host == "127.0.0.1"
    assert int(free) > port


def test_who_was_told_where_to_listen_may_join() -> None:
    check_within_reach(replace(CONFIG, listen="192.0.2.2:6700"), "192.0.2.2:6700", token_at("192.0.2.1:6700"))


def test_nobody_at_another_machines_loopback_is_no_reason_to_try_again() -> None:
    refused = UnreachableError("cannot connect to 127.0.0.1:6700")
    told = explained(refused, token_at(HERE))
    assert (told.what, "--listen" in told.hint) == (refused.what, True)
    assert explained(refused, token_at("192.0.2.1:6700")) is refused


def test_a_token_is_for_this_machine_alone_unless_others_are_told_of_another_address() -> None:
    assert invite_notices(CONFIG, HERE) == [FROM_HERE_ONLY]
    assert invite_notices(replace(CONFIG, advertise="192.0.2.1:6700"), HERE) == []
    assert invite_notices(CONFIG, "192.0.2.1:6700") == []


def test_a_token_with_a_gateway_works_from_anywhere() -> None:
    refused = UnreachableError("cannot connect to https://a.example", why="the proxy wants a password")
    for token in (token_at(HERE, "wss://a.example"), replace(token_at(HERE), gateways=("wss://a.example",))):
        check_within_reach(CONFIG, HERE, token)
        assert invite_notices(CONFIG, HERE, token) == []
        assert explained(refused, token) is refused
    assert invite_notices(CONFIG, HERE, token_at(HERE, "ws://localhost:6781")) == [FROM_HERE_ONLY]


def test_a_gateway_that_listens_on_loopback_may_join() -> None:
    check_within_reach(GATEWAY, HERE, token_at("192.0.2.1:6700"))


def test_a_gateway_says_when_its_token_lacks_its_url() -> None:
    assert invite_notices(GATEWAY, HERE, token_at(HERE)) == [URL_NOT_YET]
