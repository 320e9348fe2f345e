"""Which addresses are inside on different kinds of machines. Each machine is a network namespace."""

import json
import sys
from contextlib import closing
from ipaddress import ip_address, ip_network
from types import SimpleNamespace

import pytest

from daemon.edge.untrusted import machines
from daemon.edge.untrusted.machines import machine_hosts
from tests.e2e import namespaces
from tests.e2e.namespaces import Namespace

JUDGE = """
import ipaddress, json, sys
from dataclasses import replace
from daemon.config import inside_addresses
from daemon.config.config import load_config

facts, addresses = json.loads(sys.argv[1])
inside_addresses.is_in_container = lambda: "container" in facts
inside_addresses.is_in_rootless_container = lambda: facts.get("container") == "rootless"
config = replace(load_config({"home": "/nonexistent", "inside": facts.get("inside")}, {}), hosted="hosted" in facts)
inside = inside_addresses.InsideAddresses(config, is_for_dns="dns" in facts)
print(json.dumps([each for each in addresses if ipaddress.ip_address(each) in inside]))
"""

NIC = "link add eth0 type veth peer name cable; link set cable up; link set eth0 up"
IPV6 = "address add 2a0f:1:2:3::10/64 dev eth0 nodad; route add ::/0 via fe80::1 dev eth0"
HOME = f"{NIC}; address add 192.168.1.10/24 dev eth0; route add default via 192.168.1.1; {IPV6}"
VPS = f"{NIC}; address add 11.77.1.2/32 dev eth0; address add 10.19.0.5/16 dev eth0; {IPV6}"
VPS += "; route add default via 10.19.0.1"
CARRIER = f"{NIC}; address add 100.64.1.2/16 dev eth0; route add default via 100.64.0.1; {IPV6}"
TUN = "tuntap add vpn mode tun; link set vpn up; address add 100.100.1.1/32 dev vpn"
VPN = f"{TUN}; route add 100.100.0.0/16 dev vpn table 52; rule add lookup 52"
NEIGHBOUR, ROUTER = "2a0f:1:2:3::77", "192.168.1.1"


@pytest.mark.root
@pytest.mark.integration
@pytest.mark.skipif(bool(namespaces.missing()), reason=namespaces.missing())
@pytest.mark.parametrize(
    ("machine", "facts", "inside", "outside"),
    [
        (HOME, {}, ["192.168.1.7", NEIGHBOUR, "fe80::7", "192.168.1.10"], ["2a0f:1:2:4::7", ROUTER, "fe80::1"]),
        (HOME, {"hosted": True}, ["127.0.0.1"], [NEIGHBOUR]),
        (HOME, {"inside": "192.168.1.0/24"}, ["192.168.1.7"], [NEIGHBOUR, ROUTER]),
        (HOME, {"inside": f"private,{ROUTER}"}, [ROUTER], ["fe80::1"]),
        (HOME, {"dns": True}, [ROUTER], ["100.64.1.3"]),
        (HOME, {"dns": True, "container": "rootless"}, ["192.168.1.7"], [ROUTER, "192.168.1.10"]),
        (HOME, {"inside": "private,router", "container": "rootless"}, [ROUTER, "192.168.1.10"], ["11.77.1.2"]),
        (VPS, {}, ["10.19.0.6"], [NEIGHBOUR, "fe80::7"]),
        (f"{NIC}; address add 10.0.0.5/24 dev eth0; {IPV6}", {}, ["10.0.0.6"], [NEIGHBOUR]),
        (f"{CARRIER}; {VPN}", {}, ["100.100.2.2"], ["100.64.1.3", "100.99.0.1", NEIGHBOUR]),
        (CARRIER, {"inside": "100.64.0.0/10"}, ["100.64.1.3"], ["100.64.0.1"]),
        (f"{TUN}; route add default dev vpn", {}, [], ["100.100.2.2"]),  # a mobile modem
    ],
    ids=lambda value: "" if not isinstance(value, dict) else "-".join(value),
)
def test_the_machines_routes_decide(machine, facts, inside, outside):
    with closing(Namespace()) as namespace:
        namespace.run("ip", "-batch", "-", stdin=f"link set lo up; {machine}\n".replace("; ", "\n"))
        found = namespace.run(sys.executable, "-c", JUDGE, json.dumps([facts, inside + outside]))
    assert json.loads(found) == inside


def test_the_addresses_that_an_untrusted_node_reports_count_only_without_a_nat():
    own = {ip_address("192.168.1.20"), ip_address(NEIGHBOUR)}
    claimed = [each.packed for each in (*own, ip_address("127.0.0.1"))]
    assert machine_hosts("::ffff:192.168.1.20", claimed) == own
    assert machine_hosts("11.77.1.2", claimed) == {ip_address("11.77.1.2")}


@pytest.mark.parametrize(
    ("source", "listed"),
    [
        ("11.77.1.2", ["11.77.1.2"]),
        ("2a0f:9::2", ["2a0f:9::2"]),
        ("127.0.0.1", []),
        (NEIGHBOUR, [NEIGHBOUR, "192.168.1.20", "2a0f:1:2:3::20"]),
    ],
)
def test_only_a_neighbours_report_shuts_out_addresses_of_the_lan(monkeypatch, source, listed):
    monkeypatch.setattr(machines, "read_machine_network", lambda: SimpleNamespace(lan=[ip_network("2a0f:1:2:3::/64")]))
    claimed = [ip_address(each).packed for each in (source, "192.168.1.20", "2a0f:1:2:3::20")]
    assert machine_hosts(source, claimed) == set(map(ip_address, listed))
