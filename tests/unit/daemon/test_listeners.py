"""What a later start of a node tells the others, when nobody says it again."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from daemon.config import port_holders
from daemon.config.config import Config, split_address
from daemon.config.home import Home
from daemon.config.listeners import Listeners, as_advertised, keep_addresses, open_listeners
from mesh.errors import FailedError

ADDRESS = "node.example:6700"


def kept(config: Config, home: Home) -> Listeners:
    """One start that was not refused, and ended."""
    listeners = open_listeners(config, home)
    keep_addresses(config, home, listeners.addresses)
    listeners.close()
    return listeners


def test_a_start_that_was_refused_moves_no_port(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.prepare()
    config = Config(tmp_path, "a", http="127.0.0.1:0", ingress="127.0.0.1:0")
    before = kept(config, home).addresses["mesh"]
    with socket.create_server(("127.0.0.1", split_address(before)[1])):
        refused = open_listeners(config, home)
        refused.close()
    again = open_listeners(config, home)
    again.close()
    assert refused.addresses["mesh"] != before
    assert (again.addresses["mesh"], again.notices) == (before, ())


def test_hundreds_who_come_while_a_node_is_busy_are_kept_waiting(tmp_path: Path) -> None:
    """Else the kernel answers for it, and a reset is what some of them hear."""
    home = Home(tmp_path)
    home.prepare()
    listeners = open_listeners(Config(tmp_path, "a", http="127.0.0.1:0", ingress="127.0.0.1:0"), home)
    clients = [socket.create_connection(listeners.ingress.getsockname(), timeout=5.0) for _ in range(700)]
    for one in (*clients, listeners):
        one.close()


def test_an_advertised_address_stays_until_a_start_listens_elsewhere(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.prepare()

    def start(listen: str | None = None, advertise: str | None = None) -> str | None:
        config = Config(tmp_path, "a", listen=listen, advertise=advertise, http="127.0.0.1:0", ingress="127.0.0.1:0")
        config = as_advertised(config, home)
        kept(config, home)
        return config.advertise

    assert start("0.0.0.0:0", ADDRESS) == ADDRESS
    assert start() == ADDRESS
    assert start() == ADDRESS
    assert start("127.0.0.1:0") is None
    assert start() is None


def test_a_node_that_others_call_by_an_advertised_address_listens_nowhere_else(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.prepare()
    config = Config(tmp_path, "a", listen="127.0.0.1:0", advertise=ADDRESS, http="127.0.0.1:0", ingress="127.0.0.1:0")
    first = kept(config, home)
    again = as_advertised(Config(tmp_path, "a", http="127.0.0.1:0", ingress="127.0.0.1:0"), home)
    port = split_address(first.addresses["mesh"])[1]
    with (
        socket.create_server(("127.0.0.1", port)),
        pytest.raises(FailedError, match=f"port {port} .* already in use") as told,
    ):
        open_listeners(again, home)
    assert told.value.why.startswith("held by ")
    assert f"(pid {os.getpid()})" in told.value.why
    assert ADDRESS in told.value.hint
    open_listeners(again, home).close()


def test_whose_a_port_is_can_be_told_where_its_process_is_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port_holders, "_processes", list)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert port_holders.holders_of("127.0.0.1", port) == f"a process owned by {port_holders._user(os.getuid())}"
    assert port_holders.holders_of("127.0.0.1", port) == ""


def test_who_has_the_port_of_another_address_is_in_nobodys_way() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        for host in ("127.0.0.1", "0.0.0.0", "localhost"):
            assert f"(pid {os.getpid()})" in port_holders.holders_of(host, port), host
        assert port_holders.holders_of("127.0.0.2", port) == ""
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as taken:
        port = taken.getsockname()[1]
        assert f"(pid {os.getpid()})" in port_holders.holders_of("::1", port)
        assert port_holders.holders_of("::2", port) == ""
