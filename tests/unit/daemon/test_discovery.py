"""The address book, the names announced on the LAN, and following a machine to its new address."""

from __future__ import annotations

import ipaddress
import os
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from daemon.cluster.discovery import lan, relocation
from daemon.cluster.discovery.address_book import HINTS_MAX, AddressBook, address_as_typed
from daemon.cluster.discovery.announcements import announced_name, announcer_of
from daemon.cluster.discovery.interfaces import Interface
from daemon.cluster.discovery.lan import LanDiscovery, lan_interfaces
from daemon.cluster.discovery.relocation import relocate, replacement
from daemon.config.config import Config
from daemon.config.home import Home, load_ports, save_ports
from daemon.config.listeners import AddressMissing, open_listeners
from gossip.members import MemberState
from mesh.errors import UsageError
from mesh.names import MeshId, NodeId

MESH, NODE, OTHER = MeshId("m" * 26), NodeId("a" * 26), NodeId("b" * 26)
TCP, URL = "192.168.1.10:6700", "wss://gateway.example"


def interfaces(*texts: str) -> list[Interface]:
    return [Interface(text.split()[0], ipaddress.ip_interface(text.split()[1])) for text in texts]


def a_book() -> tuple[AddressBook, dict[NodeId, tuple[str, ...]]]:
    published: dict[NodeId, tuple[str, ...]] = {}
    book = AddressBook(published.__setitem__)
    book.set_recorded(NODE, (TCP, URL))
    return book, published


def test_a_members_own_word_replaces_its_tcp_address_and_keeps_its_url() -> None:
    book, published = a_book()
    book.set_announced(NODE, ("192.168.7.2:6700", "wss://other.example", "no address"))
    book.set_recorded(NODE, (TCP, URL))
    assert published[NODE] == ("192.168.7.2:6700", URL)
    book.set_recorded(NODE, ("192.168.7.2:6700",))
    assert published[NODE] == ("192.168.7.2:6700",)


def test_hints_are_bounded_come_last_and_are_only_for_members() -> None:
    book, published = a_book()
    for port in range(1, 100):
        assert book.add_hint(NODE, f"10.0.0.1:{port}")
    assert published[NODE][:3] == (TCP, URL, "10.0.0.1:99")
    assert len(published[NODE]) == 2 + HINTS_MAX
    assert not book.add_hint(NODE, TCP)
    assert not book.add_hint(OTHER, TCP)
    book.keep_only([])
    assert not book.add_hint(NODE, "10.0.0.2:1")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        (f" {TCP}\r\n", TCP),
        ("https://Gateway.example/", URL),
        ("WSS://gateway.example:443", URL),
        ("http://10.0.0.1:8080", "ws://10.0.0.1:8080"),
    ],
)
def test_nodes_reach_takes_an_address_or_a_url(typed: str, meant: str) -> None:
    assert address_as_typed(typed) == meant


@pytest.mark.parametrize("typed", ["", "host", "ftp://host", "https://host/path", "https://user:secret@host"])
def test_nodes_reach_refuses_anything_else(typed: str) -> None:
    with pytest.raises(UsageError, match="invalid") as refused:
        address_as_typed(typed)
    assert "secret" not in str(refused.value)


def test_an_announced_name_is_valid_for_one_member_mesh_and_address() -> None:
    name = announced_name(MESH, NODE, TCP, b"12345678")
    assert announcer_of(name, TCP, MESH, [OTHER, NODE]) == NODE
    assert announcer_of(name, TCP, MESH, [OTHER]) is None
    assert announcer_of(name, "192.168.1.66:6700", MESH, [NODE]) is None
    assert announcer_of(name, TCP, MeshId("n" * 26), [NODE]) is None
    assert announced_name(MESH, NODE, TCP, b"87654321")[16:] != name[16:]


@pytest.mark.parametrize("name", ["", "zz", "\ufffd", "00" * 24, "00 00"])
def test_any_other_name_is_nobodys(name: str) -> None:
    assert announcer_of(name, "\ufffd:", MESH, [NODE]) is None


def test_mdns_uses_only_private_interfaces_on_which_the_node_listens() -> None:
    present = interfaces("eth0 192.168.1.10/24", "eth0 fd00::1/64", "wg0 10.0.0.1/24", "wan 11.77.1.2/24")
    assert lan_interfaces(TCP, present) == present[:1]
    assert lan_interfaces("0.0.0.0:6700", present) == [present[0], present[2]]
    assert lan_interfaces("11.77.1.2:6700", present) == lan_interfaces("127.0.0.1:6700", present) == []


async def test_only_a_members_valid_announcement_is_a_hint_and_a_failure_is_logged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The child is a double that prints lines and fails; it opens no socket."""
    name = announced_name(MESH, OTHER, "192.168.1.11:6700", b"12345678")
    reports = [("x" * 10_000, ""), (name, "192.168.1.66:6700"), (name, "192.168.1.11:6700")]
    script = f"""
from daemon.base.child_job import run_job, send
from mesh.errors import FailedError

def run(job):
    for name, address in {reports!r}:
        send(name=name, address=address)
    raise FailedError("the mDNS process ended", why="no multicast")

run_job(run, "the mDNS process")
"""
    monkeypatch.setattr(lan, "PROGRAM", (sys.executable, "-P", "-c", script))
    monkeypatch.setattr(lan, "START_AFTER_S", 0.0)
    monkeypatch.setattr(lan, "list_interfaces", lambda: interfaces("eth0 192.168.1.10/24"))
    view = {OTHER: SimpleNamespace(node_id=OTHER, state=MemberState.LEFT)}
    gossip: Any = SimpleNamespace(view=lambda: view, watch=nullcontext)
    peers: Any = SimpleNamespace(linked=frozenset)
    hints: list[tuple[NodeId, str]] = []
    send, logged = trio.open_memory_channel[str](10)
    discovery = LanDiscovery(
        NODE, MESH, TCP, peers, gossip, hint=lambda *hint: hints.append(hint), has_moved=bool, log=send.send_nowait
    )
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(discovery.run)
            assert await logged.receive() == "searching for missing nodes by mDNS on eth0"
            assert "the mDNS process ended: no multicast; retrying in 5 s" in await logged.receive()
            nursery.cancel_scope.cancel()
    assert hints == [(OTHER, "192.168.1.11:6700")]


@pytest.mark.parametrize(
    ("old", "present", "new"),
    [
        ("eth0 192.168.1.10/24", ["eth0 192.168.1.11/24", "wlan0 192.168.1.10/24"], None),
        ("eth0 192.168.1.10/24", ["docker0 172.17.0.1/16", "eth0 10.0.0.5/8"], "10.0.0.5"),
        ("eth0 192.168.1.10/24", ["eth0 10.0.0.5/8", "eth0 192.168.1.11/24"], "192.168.1.11"),
        ("eth0 192.168.1.10/24", ["wlan0 192.168.1.11/24"], "192.168.1.11"),
        ("eth0 192.168.1.10/24", ["eth0 11.77.1.2/24", "eth0 fd00::1/64"], None),
        ("wg0 10.8.0.2/24", ["eth0 192.168.1.10/24"], None),
        ("eth0 11.77.1.2/24", ["eth0 11.77.9.9/24"], "11.77.9.9"),
    ],
)
def test_an_address_is_replaced_within_its_interface_or_network(old: str, present: list[str], new: str | None) -> None:
    found = replacement(interfaces(old)[0], interfaces(*present))
    assert (found and str(found.address.ip)) == new


class Machine:
    """A home on a machine whose list of interfaces is a double."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = Home(folder)
        self.home.prepare()
        self._monkeypatch = monkeypatch

    def start(self, interface: str, listen: str | None = None) -> tuple[Config, tuple[str, ...]]:
        self._monkeypatch.setattr(relocation, "list_interfaces", lambda: interfaces(interface))
        return relocate(Config(self.home.root, "n", listen=listen), self.home)


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    return Machine(tmp_path / "home", monkeypatch)


@pytest.mark.parametrize(("new", "ingress"), [("192.168.1.23/24", "192.168.1.23:80"), ("10.0.0.5/8", "127.0.0.1:80")])
def test_the_ingress_does_not_follow_the_machine_into_another_network(machine: Machine, new: str, ingress: str) -> None:
    save_ports(machine.home, {"mesh": TCP, "ingress": "192.168.1.10:80"})
    machine.start("eth0 192.168.1.10/24")
    notices = machine.start(f"eth0 {new}")[1]
    assert load_ports(machine.home) == {"mesh": f"{new.partition('/')[0]}:6700", "ingress": ingress}
    assert ("--ingress 10.0.0.5:80" in notices[-1]) == ingress.startswith("127.")


def test_all_remembered_addresses_of_the_machine_move_and_no_others(machine: Machine) -> None:
    kept = {"mesh": "0.0.0.0:6700", "sql": "127.0.0.1:6754"}
    save_ports(machine.home, kept | {"advertise": TCP, "http": "192.168.1.10:6780"})
    assert machine.start("eth0 192.168.1.10/24")[1] == ()
    (notice,) = machine.start("eth0 10.0.0.5/8")[1]
    assert notice == "192.168.1.10 is not an address of this machine any more, so this node uses 10.0.0.5 on eth0"
    assert load_ports(machine.home) == kept | {"advertise": "10.0.0.5:6700", "http": "10.0.0.5:6780"}


def test_an_advertised_address_of_a_router_stays(machine: Machine) -> None:
    save_ports(machine.home, {"mesh": TCP, "advertise": "192.168.1.1:6700"})
    machine.start("eth0 192.168.1.10/24")
    machine.start("eth0 192.168.1.11/24")
    assert load_ports(machine.home) == {"mesh": "192.168.1.11:6700", "advertise": "192.168.1.1:6700"}


def test_a_flag_follows_the_machine_only_if_its_address_was_the_machines(machine: Machine) -> None:
    machine.start("eth0 192.168.1.10/24", TCP)
    assert machine.start("eth0 10.0.0.5/8", TCP)[0].listen == "10.0.0.5:6700"
    assert machine.start("eth0 10.0.0.6/8", TCP)[0].listen == "10.0.0.6:6700"
    assert machine.start("eth0 10.0.0.6/8", "10.0.0.66:6700")[0].listen == "10.0.0.66:6700"


@pytest.mark.parametrize("record", [None, "[]", "{", '{"no address": "eth0"}'])
def test_without_a_record_an_address_moves_only_within_its_likely_network(machine: Machine, record: str | None) -> None:
    save_ports(machine.home, {"mesh": TCP})
    if record is not None:
        (machine.home.root / relocation.INTERFACES_FILE).write_text(record)
    assert machine.start("eth0 10.0.0.5/8")[1] == ()
    machine.start("eth0 192.168.1.11/24")
    assert load_ports(machine.home) == {"mesh": "192.168.1.11:6700"}


@pytest.mark.autojump
@pytest.mark.parametrize("variable", ["SYSTEMD_EXEC_PID", "FREECLOUD_WAIT_FOR_ADDRESS"])
async def test_only_a_service_waits_for_its_address_and_it_takes_a_late_replacement(
    machine: Machine, variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, _ = machine.start("eth0 192.0.2.10/24", "192.0.2.10:6700")
    present: list[Interface] = []
    monkeypatch.setattr(relocation, "list_interfaces", lambda: present)
    tried = []

    async def run(given: Config) -> None:
        tried.append(given.listen)
        if given == config:
            open_listeners(given, machine.home)

    monkeypatch.setenv("SYSTEMD_EXEC_PID", str(os.getppid()))  # inherited, as in a desktop's terminal
    with pytest.raises(AddressMissing):
        await relocation.run_at_present_address(config, machine.home, print, run)
    monkeypatch.setenv(variable, str(os.getpid()) if variable == "SYSTEMD_EXEC_PID" else "1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(relocation.run_at_present_address, config, machine.home, print, run)
        await trio.sleep(10)
        present += interfaces("eth0 192.0.2.77/24")
    assert tried == [config.listen, config.listen, "192.0.2.77:6700"]
