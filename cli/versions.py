"""Formats nodes' software versions and feature levels (compatibility numbers), for `status` and `nodes list`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from daemon.version import FEATURE_LEVEL, VERSION

if TYPE_CHECKING:
    from daemon.documents.nodes import Node, Upgrade
    from daemon.documents.status import Status

NAMES_MAX = 8
RESTART = "restart that daemon on the new version"


def version_text(version: str | None, level: int | None) -> str:
    """Format a node's version. Two builds can have the same version number, so the level is part of it."""
    if level is None:
        return version or "-"
    return f"{version} (level {level})" if version else f"level {level}"


def are_mixed(nodes: Sequence[Node]) -> bool:
    """Return whether these nodes are known to run different versions."""
    versions, levels = {node["version"] for node in nodes}, {node["feature_level"] for node in nodes}
    return len(versions - {None}) > 1 or len(levels - {None}) > 1


def version_fields(status: Status) -> dict[str, str]:
    """Return one line if all nodes agree; otherwise the nodes by version, and what the upgrade is waiting for."""
    node = status["node"]
    groups = {(node["version"], node["feature_level"]): [node["name"]]}
    for other in status["sees"]:
        if (level := other["feature_level"]) is not None:
            # The cluster state has the level of an offline node, but not its version number.
            version = other["version"] or next((known for known, each in groups if each == level), "")
            groups.setdefault((version, level), []).append(other["name"])
    if len(groups) == 1:
        fields = {"version": version_text(node["version"], node["feature_level"])}
    else:
        newest_first = sorted(groups, key=lambda key: key[::-1], reverse=True)
        fields = {
            "versions": "; ".join(f"{version_text(*key)} on {_names(sorted(groups[key]))}" for key in newest_first)
        }
    if upgrade := status.get("upgrade"):
        states = {other["name"]: "asleep" if other["asleep"] else other["state"] for other in status["sees"]}
        fields["upgrade"] = upgrade_text(upgrade, states)
    return fields


def upgrade_text(upgrade: Upgrade, states: Mapping[str, str]) -> str:
    """Say what an upgrade is waiting for. `states` has the state of each node by name."""

    def described(names: Sequence[str]) -> str:
        return _names([name if states.get(name, "alive") == "alive" else f"{name} ({states[name]})" for name in names])

    level, target, parts = upgrade["feature_level"], upgrade["target_level"], []
    if waiting := upgrade["waiting_for"]:
        is_absent = any(states.get(name) in ("down", "left", "unknown") for name in waiting)
        action = "upgrade or remove" if is_absent else "upgrade"
        parts.append(f"the mesh is at feature level {level}; to reach {target}, {action} {described(waiting)}")
    elif level < target:
        parts.append(f"the mesh is at feature level {level}; waiting for the leader to raise it to {target}")
    if outdated := upgrade["outdated"]:
        parts.append(f"an older version runs on {described(outdated)}, but untrusted nodes do not hold the level back")
    return "; ".join(parts)


def mismatch_warning(status: Status) -> str:
    """Return a warning if this command and the daemon that answered are different versions, or else ""."""
    node = status["node"]
    level, own = node["feature_level"], version_text(VERSION, FEATURE_LEVEL)
    if (node["version"], level) == (VERSION, FEATURE_LEVEL) or (node["version"] == VERSION and "hold" in status):
        return ""
    advice = "upgrade the older one, and restart the daemon if it was upgraded"
    if level != FEATURE_LEVEL:
        advice = RESTART if level < FEATURE_LEVEL else "upgrade this command"
    return f"this command is {own}, but {node['name']} runs {version_text(node['version'], level)}; {advice}"


def _names(names: Sequence[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more
