"""Reads a service's ports and host names, and translates them into `kind`, `port`, `publish` and `uses`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from daemon.apps.compose import keys
from daemon.apps.compose.mounts import external_name
from daemon.apps.compose.nodes import Node
from daemon.apps.compose.problems import Report
from daemon.apps.compose.project import Port, Service
from daemon.apps.compose.settings import Settings
from daemon.apps.compose.values import flag_of
from mesh.port_keys import show_port
from scheduler.manifest.network import CONTAINER_PUBLISHED_MAX, CONTAINER_USES_MAX
from scheduler.manifest.published import read_host, show_published

OTHER_PROTOCOLS = frozenset({
    20, 21, 22, 23, 25, 53, 110, 143, 389, 443, 445, 465, 587, 636, 853, 993, 995, 1025, 1080, 1433, 1521, 1883, 1935,
    2181, 2222, 3306, 3389, 4222, 5044, 5222, 5432, 5671, 5672, 5900, 6379, 6432, 6667, 6881, 7687, 8443, 8883, 9042,
    9092, 9300, 9443, 11211, 22000, 25565, 26257, 26379, 27017, 33060, 50051, 51413,
})  # fmt: skip
"""Well-known ports that do not speak plain HTTP, which is all that the ingress sends to an app."""

HOST_NAMES_MAX = 64

_WEB_KEYS = ("domains", "sticky", "http", "url_variable", "port")
_DNS_SERVER = re.compile(r"unbound|dnscrypt|dnsmasq|dnsproxy|stubby|coredns|bind9|knot-resolver|pdns|powerdns")
_RANGE = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?")


def read_ports(name: str, service: Node, report: Report) -> tuple[Port, ...]:
    ports: dict[tuple[int, int, str], Port] = {}
    with report.collecting():
        for item in service.at("ports").items():
            with report.collecting():
                entry = _long_form(item) if isinstance(item.value, str) else item
                keys.PORT.check(entry, report, name)
                for port in _ports(entry):
                    ports.setdefault((port.key, port.target, port.host), port)
            if len(ports) > CONTAINER_PUBLISHED_MAX:
                raise item.refusal(f"a service can have at most {CONTAINER_PUBLISHED_MAX} ports")
    return tuple(ports.values())[:CONTAINER_PUBLISHED_MAX]


def _long_form(item: Node) -> Node:
    text, _, protocol = item.text().partition("/")
    address, published, target = ["", "", *text.rsplit(":", 2)][-3:]
    parts = {"host_ip": address, "published": published, "target": target, "protocol": protocol}
    return item.made({key: item.made(value) for key, value in parts.items() if value or key == "target"})


def _ports(entry: Node) -> Iterator[Port]:
    targets, outer, protocol = _range(entry.at("target")), entry.get("published"), entry.get("protocol")
    transport = "tcp" if protocol is None else protocol.text().lower()
    if transport == "sctp":
        raise entry.refusal(f"the SCTP port {targets[0]} is not supported", "only TCP and UDP are forwarded")
    if protocol is not None and transport not in ("tcp", "udp"):
        raise protocol.invalid("tcp or udp")
    published = _range(outer) if outer is not None and outer.text() not in ("", "0") else [0] * len(targets)
    if len(targets) > 1 and len(published) != len(targets):
        raise entry.refusal("the two port ranges differ in length")
    host, application = _host(entry.get("host_ip")), entry.get("app_protocol")
    for target, each in zip(targets[: CONTAINER_PUBLISHED_MAX + 1], published, strict=False):
        yield Port(target, each, host, transport == "udp", application.text().lower() if application else "", entry)


def _range(node: Node) -> range:
    found = _RANGE.fullmatch(node.text())
    if found is None or not 0 < int(found[1]) <= int(found[2] or found[1]) < 65536:
        raise node.invalid("a port from 1 to 65535, or a range")
    return range(int(found[1]), int(found[2] or found[1]) + 1)


def _host(node: Node | None) -> str:
    if node is None or not node.text():
        return ""
    try:
        return read_host(node.text())
    except ValueError:
        raise node.invalid("an IP address of a machine") from None


class Memberships:
    """A service's networks, by their `name` or else their key."""

    def __init__(self) -> None:
        self.aliases: dict[str, tuple[Node, ...]] = {}
        self.named: set[str] = set()
        self.internal: set[str] = set()

    @property
    def is_internal(self) -> bool:
        """Whether no network leads out, which is also so with `network_mode: none`."""
        return self.internal >= self.aliases.keys()


def read_networks(name: str, service: Node, top: Node, report: Report) -> Memberships:
    own = [node for key in ("container_name", "hostname") if (node := service.get(key)) and node.text()]
    networks = Memberships()
    if service.at("network_mode").value == "none":
        if service.at("networks").entries():
            raise service.at("networks").refusal("a service with `network_mode: none` cannot join a network")
        return networks
    for key, membership in (service.at("networks").entries() or {"default": service.made(None)}).items():
        with report.collecting():
            if key != "default" and key not in top.at("networks").entries():
                raise membership.refusal("the network is not defined under the top-level `networks`")
            definition = top.at("networks").at(key)
            keys.NETWORK.check(definition, report)
            keys.MEMBERSHIP.check(membership, report, name)
            if (driver := definition.get("driver")) and driver.text() not in ("bridge", "overlay", "default"):
                raise driver.refusal(f"the driver {driver.shown[:40]} is not supported", "remove it")
            aliases = [alias for alias in membership.at("aliases").items() if alias.text()]
            given = external_name(key, definition) or (node.text() if (node := definition.get("name")) else "")
            networks.aliases[given or key] = (*own, *aliases)
            networks.named.update([given] if given else [])
            networks.internal.update([given or key] if flag_of(definition.get("internal")) else [])
        if sum(len(names) + 1 for names in networks.aliases.values()) > HOST_NAMES_MAX:
            raise membership.refusal(f"a service can have at most {HOST_NAMES_MAX} host names in all of its networks")
    return networks


def port_settings(service: Service, report: Report) -> Settings:
    """Choose the app's kind and main port, and publish its ports."""
    wanted = () if service.is_internal else service.ports
    if service.is_internal and service.ports:
        state = "is only on internal networks" if service.networks else "has no network"
        what = f"{service.name} {state}, so its ports are not published, as in Docker"
        report.note(service.ports[0].node.place, what)
    ports = [port for port in wanted if not port.is_udp]
    speaks_http = [
        port for port in ports if (port.protocol == "http" if port.protocol else port.target not in OTHER_PROTOCOLS)
    ]
    reachable = [port for port in speaks_http if not port.is_loopback]
    kind = service.overrides.get("kind")
    is_web = kind.value == "web" if kind else bool(reachable) or any(key in service.overrides for key in _WEB_KEYS)
    if kind is None and not is_web and "public" in service.overrides:
        is_web = bool(speaks_http) or not wanted
    if speaks_http and not is_web and kind is None:
        cure = f"add {keys.EXTENSION}: {{kind: web}} to give it one"
        report.note(speaks_http[0].node.place, f"{service.name} gets no URL, because its port is on loopback; {cure}")
    settings = {"kind": service.node.made("web" if is_web else "service")}
    if main := next(iter(reachable or speaks_http or ports), None):
        settings["port"] = main.node.made(main.target)
    if published := _published(wanted, report):
        entries = {show_published(port.host, port.key): port.node.made(port.target) for port in published}
        settings["publish"] = service.node.at("ports").made(entries)
    return settings


def _published(ports: Collection[Port], report: Report) -> list[Port]:
    """Return one entry for each published port: that for all addresses, or else a fixed one, or else loopback."""
    found: dict[int, Port] = {}
    for port in sorted(ports, key=lambda port: (bool(port.host), port.is_loopback)):
        first, name = found.setdefault(port.key, port) if port.published else port, show_port(port.key)
        if first.target != port.target:
            report.refuse(port.node.place, port.node.key, f"port {name} is published twice")
        elif first.host not in ("", port.host):
            cure = "remove the addresses to open it at all of them"
            report.note(port.node.place, f"port {name} is opened only at {first.host}, and not at {port.host}; {cure}")
    return list(found.values())


def note_udp_servers(services: Mapping[str, Service], report: Report) -> None:
    """Warn about the services that seem to serve UDP to others on their networks."""
    for service in services.values():
        others = (each for each in services.values() if each is not service)
        has_peers = service.named_networks or any(each.networks.keys() & service.networks for each in others)
        exposed = service.node.at("expose").value
        is_exposed = isinstance(exposed, list) and any(str(each.value).endswith("/udp") for each in exposed)
        is_dns = (image := service.settings.get("image")) is not None and _DNS_SERVER.search(image.text())
        if has_peers and (is_exposed or is_dns or any(port.is_udp for port in service.ports)):
            cure = "for UDP, publish the port, list it in the node's --local-ports, and send to 10.0.2.2"
            report.note(service.node.place, f"other services reach {service.name} by its name only over TCP; {cure}")


def host_names(service: Service, services: Mapping[str, Service], silent: Collection[str], report: Report) -> Settings:
    """Return `uses`: every name of each service that shares a network with this one, and is not `silent`."""
    peers = [
        peer
        for name, peer in sorted(services.items())
        if name not in silent and peer.networks.keys() & service.networks
    ]
    names = [
        (service.node.at("links").made(host), services[name])
        for host, name in service.links.items()
        if name in services
    ]
    names += [(peer.node.made(peer.name), peer) for peer in peers]
    for peer in sorted(peers, key=lambda peer: peer is not service):
        names += [(alias, peer) for key in peer.networks if key in service.networks for alias in peer.networks[key]]
    fixed = {host.lower() for host in service.settings.get("extra_hosts", service.node.made(None)).entries()}
    uses: dict[str, Node] = {}
    contested: set[str] = set()
    for node, peer in names:
        host = node.text().lower()
        if peer.name in silent or host in fixed or host == "localhost":
            continue
        if len(uses) > CONTAINER_USES_MAX:  # the manifest's reader refuses it
            break
        if host not in uses:
            uses[host] = node.made(peer.app)
        elif uses[host].value != peer.app and host not in contested:
            contested.add(host)
            report.note(node.place, f"several services have the host name {node.shown}; it leads to only one of them")
    return {"uses": service.node.made(dict(sorted(uses.items())))} if uses else {}
