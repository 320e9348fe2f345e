"""Translates the networks that a service shares with other projects into `networks`, and says who is on them."""

from __future__ import annotations

from collections.abc import Collection

from daemon.apps.compose.nodes import Node
from daemon.apps.compose.plan import Facts
from daemon.apps.compose.problems import Report
from daemon.apps.compose.project import Project, Service
from daemon.apps.compose.settings import Settings
from daemon.apps.networks.members import host_names, members_of, networks_of

NAMED_MAX = 8


class SharedNetworks:
    """The networks of one project that are known to the whole mesh.

    Those are the external ones and those with a `name`. Docker calls any other PROJECT_KEY, and it is shared once a
    deployed app is on a network of that name.

    Args:
        silent: The services that have no port, and so need no host name.
    """

    def __init__(self, project: Project, facts: Facts, silent: Collection[str], report: Report) -> None:
        self._project, self._facts, self._silent, self._report = project, facts, silent, report
        self._others = [each for _, each in sorted(facts.apps.items()) if each.project != project.name]
        self._known = {_plain(name): name for each in facts.apps.values() for name in networks_of(each)}
        self._taken = host_names(self._others, {})

    def settings(self, service: Service) -> Settings:
        node, found = service.node.at("networks"), {}
        for key, aliases in service.networks.items():
            name = key if key in service.named_networks else self._known.get(_plain(f"{self._project.name}_{key}"))
            if name is None:
                continue
            names = () if service.name in self._silent else (node.made(service.name), *aliases)
            hosts = {host: alias for alias in names if (host := alias.text().lower()) != "localhost"}
            found[name] = node.made([alias.made(host) for host, alias in hosts.items()])
            self._describe(name, service, hosts)
        settings = {"networks": node.made(found)} if found else {}
        return settings | ({"internal": node.made(True)} if service.is_internal else {})

    def _describe(self, network: str, service: Service, hosts: dict[str, Node]) -> None:
        members = members_of(self._others, network)
        more = f" and {len(members) - NAMED_MAX} more" * (len(members) > NAMED_MAX)
        state = f"is shared with {', '.join(members[:NAMED_MAX])}{more}" if members else "has no other project yet"
        self._report.note(None, f"the network {network} {state}")
        joined = {each.project for each in self._others if each.name in members}
        for project in sorted({each.project for each in self._others} - joined):
            if project and "_" in network and _plain(network.rpartition("_")[0]) == project:
                self._report.note(
                    None, f"if {network} is a network of the project {project}, deploy that again to join"
                )
        for host, alias in hosts.items():
            if holder := self._taken.get(network, {}).get(host):
                what = f"{holder} also has the name {host} on the network {network}, and the first to join keeps it"
                self._report.note(alias.place, f"{what}; use {service.app} for this service")


def _plain(name: str) -> str:
    """Return a name as `project_name` would have changed it."""
    return name.replace("_", "-")
