"""Merges the trees of several compose files, and of a service and the one that it extends.

Mappings are merged and lists are joined. The readers of ports and mounts then drop repeated entries.

Source: the Compose Specification, "Merge and override".
"""

from __future__ import annotations

from dataclasses import replace

from daemon.apps.compose.nodes import OVERRIDE, RESET, Budget, Node, joined

_REPLACED = ("command", "entrypoint", "test")
_PAIRS = ("environment", "labels", "annotations", "sysctls", "args", "additional_contexts")
_NAMES = ("depends_on", "networks", "models")
_ONE_OR_MORE = ("env_file", "label_file", "tmpfs", "dns", "dns_opt", "dns_search")
_NULL_IS_VALUE = ("environment", "args")


def normalized(service: Node) -> Node:
    """Give one form to each key of a service that has several, so that any two files can be merged."""
    if not isinstance(service.value, dict):
        return service
    entries = dict(service.value)
    for name, node in service.value.items():
        value = node.value
        if name == "build":
            entries[name] = replace(node, value={"context": node}) if isinstance(value, str) else _with_args(node)
        elif name in _ONE_OR_MORE and isinstance(value, str):
            entries[name] = replace(node, value=[replace(node, tag="")])
        elif name == "extra_hosts" and isinstance(value, dict):
            hosts = [(host, each) for host, one in value.items() for each in _one_or_more(one)]
            if all(isinstance(each.value, str) for _, each in hosts):
                entries[name] = replace(node, value=[each.made(f"{host}={each.value}") for host, each in hosts])
        elif name in (*_PAIRS, *_NAMES):
            entries[name] = as_mapping(node, has_values=name in _PAIRS)
    return replace(service, value=entries)


def _one_or_more(node: Node) -> list[Node]:
    return node.value if isinstance(node.value, list) else [node]


def _with_args(build: Node) -> Node:
    if not isinstance(build.value, dict):
        return build
    pairs = {name: as_mapping(node, has_values=True) for name, node in build.value.items() if name in _PAIRS}
    return replace(build, value=build.value | pairs)


def as_mapping(node: Node, *, has_values: bool) -> Node:
    """Convert a list of `NAME=VALUE` or `NAME`. A list with other items stays, and its reader refuses it."""
    if not isinstance(node.value, list) or not all(isinstance(item.value, str) for item in node.value):
        return node
    entries = {}
    for item in node.value:
        name, equals, value = item.text().partition("=") if has_values else (item.text(), "", "")
        shown_name, _, shown = item.shown.partition("=")
        masked = None if item.masked is None else shown or item.masked
        key = joined(node.key, shown_name)
        entries[name] = replace(item, value=value if equals else None, key=key, is_plain=False, masked=masked)
    return replace(node, value=entries)


def merged(base: Node, over: Node, name: str = "", parent: str = "") -> Node:
    """Merge `over` into `base`. Tags stay in the result until `finished`, because they also act on earlier files."""
    if over.tag in (RESET, OVERRIDE) or base.tag == RESET:
        return over
    if over.value is None:
        return over if name in _REPLACED or parent in _NULL_IS_VALUE else base
    if isinstance(base.value, dict) and isinstance(over.value, dict):
        entries = dict(base.value)
        for key, node in over.value.items():
            entries[key] = merged(entries[key], node, key, name) if key in entries else node
        return replace(base, value=entries)
    if isinstance(base.value, list) and isinstance(over.value, list) and name not in _REPLACED:
        return replace(base, value=base.value + over.value)
    return over


def finished(node: Node, budget: Budget) -> Node:
    """Drop the entries that `!reset` removes, and all tags."""
    value = node.value
    budget.spend(node.place, len(value) if isinstance(value, str) else 0)
    if isinstance(value, dict):
        value = {name: finished(each, budget) for name, each in value.items() if each.tag != RESET}
    elif isinstance(value, list):
        value = [finished(each, budget) for each in value if each.tag != RESET]
    return Node(value, node.place, node.key, node.is_plain, "", node.masked, node.scope)
