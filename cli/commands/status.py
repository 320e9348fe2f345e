"""`freecloud status`: a one-screen summary of the mesh, including how old the information is."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.commands.app_uses import describe_networks
from cli.commands.main_node import describe_main_node
from cli.options import client_of, common, verbose
from cli.versions import mismatch_warning, version_fields
from daemon.client import too_old
from mesh.levels import MINIMUM_LEVEL

if TYPE_CHECKING:
    from daemon.documents.status import (
        Front,
        NodeCounts,
        Outage,
        PartTimeCopy,
        Quorum,
        SeenNode,
        Status,
        Tolerance,
        VolumeLoss,
    )

NAMES_MAX = 8


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    verbose(parser)
    common(parser, run, "freecloud status")


def run(options: argparse.Namespace) -> int:
    status: Status = client_of(options, tell_age=False, checks_level=False).get("/v1/status")
    if options.json:
        output.result(status)
        return 0
    if status["node"].get("feature_level", 0) < MINIMUM_LEVEL:  # its other fields may differ from today's
        output.fields({"node": status["node"]["name"], "version": status["node"]["version"]})
        error = too_old(status["node"]["version"])
        output.warn(f"{error.what}: {error.why}; {error.hint}")
        return 0
    node, mesh, quorum, apps = status["node"], status["mesh"], status["quorum"], status["apps"]
    if not node["trusted"]:
        output.fields(
            {
                "node": f"{node['name']} ({node['id'][:8]}), up {output.age(node['uptime_s'])}",
                "address": node["addresses"]["mesh"],
                "mesh": mesh["id"][:8] if mesh["id"] is not None else "-",
                "links": f"{status['links']} to trusted nodes",
                **version_fields(status),
            }
        )
        return _warn(status)
    output.fields(
        {
            "node": f"{node['name']} ({node['id'][:8]}), up {output.age(node['uptime_s'])}, sandbox {node['sandbox']}",
            "addresses": ", ".join(f"{key} {value}" for key, value in node["addresses"].items()),
            **({"https": _front(status["front"])} if "front" in status else {}),
            **({"open to apps": ", ".join(map(str, status["local_ports"]))} if "local_ports" in status else {}),
            **({"networks": describe_networks(status["networks"])} if "networks" in status else {}),
            "mesh": mesh["id"][:8] if mesh["id"] is not None else "not known yet",
            "quorum": _quorum(quorum),
            **({} if node.get("timing", "default") == "default" else {"timing": node["timing"]}),
            "nodes": _counts(status["nodes"], sum(each["asleep"] for each in status["sees"])),
            "peers": _sees(status["sees"]),
            **({"main node": describe_main_node(status["main_node"])} if "main_node" in status else {}),
            **({"can lose": _tolerance(status["tolerance"])} if "tolerance" in status else {}),
            **_volume_losses(status),
            **_can_stop(status),
            **({"part-time": "; ".join(map(_copy, status["part_time"]))} if "part_time" in status else {}),
            **version_fields(status),
            "apps": f"{apps['total']} ({apps['healthy']} of {apps['replicas']} replicas healthy{output.asleep(apps)})"
            + (f", {apps['stopped']} stopped" if "stopped" in apps else ""),
            "database": f"{output.count(status['database']['connections'], 'connection')} to this node",
            **({"postgres": status["postgres"]} if "postgres" in status else {}),
        }
        | ({"raft": f"epoch {mesh['epoch']}, index {quorum['index']}"} if options.verbose else {})
    )
    return _warn(status)


def _warn(status: Status) -> int:
    if mismatch := mismatch_warning(status):
        output.warn(mismatch)
    outages = status.get("outages", [])
    for outage in outages:
        _show_outage(outage)
    grouped = {alert_id for outage in outages for alert_id in outage["alerts"]}
    shown = {*status.get("alerted_warnings", []), *(text for outage in outages for text in outage["warnings"])}
    for alert in (each for each in status.get("alerts", []) if each["id"] not in grouped):
        advice = (
            "the problem is gone, and the alert is about to resolve" if alert["state"] == "clearing" else alert["hint"]
        )
        output.note(f"alert ({alert['severity']}): {alert['summary']}; {advice}")
    for warning in status["warnings"]:
        if warning not in shown:
            output.warn(warning)
    if missing := status.get("missing_backup"):
        output.warn(f"{missing['summary']}; {missing['hint']}")
    for suggestion in status.get("suggestions", []):
        output.note(f"hint: {suggestion}")
    return 0


def _show_outage(outage: Outage) -> None:
    label = f"alert ({outage['severity']})" if outage["alerts"] else "warning"
    if not outage["effects"]:
        output.note(f"{label}: {outage['summary']}; {outage['hint']}")
        return
    output.note(f"{label}: {outage['summary']}")
    for effect in outage["effects"]:
        output.note(f"  - {effect}")
    output.note(f"  what to do: {outage['hint']}")


def _front(front: Front) -> str:
    server = {
        "serving": "Caddy",
        "starting": "the built-in listener, while Caddy is starting",
        "failed": "the built-in listener, because Caddy failed",
    }[front["state"]]
    return f"{server} ({', '.join(front['protocols'])})"


def _tolerance(tolerance: Tolerance) -> str:
    spare, needs = tolerance["can_lose"], ", ".join(tolerance["needs"])
    names = ", ".join(spare) if len(spare) <= NAMES_MAX else f"the {'other ' * bool(needs)}{len(spare)} nodes"
    if len(spare) > 1 and tolerance["failures"]:
        names = f"any {'one' if tolerance['failures'] == 1 else tolerance['failures']} of {names}"
    parts = [names or "no node"]
    if needs:
        parts.append(f"writes need {needs}")
    if files_need := tolerance.get("files_need"):  # a node of 0.3.0 does not send it
        parts.append(f"some files need {', '.join(files_need)}")
    if volumes_need := tolerance.get("volumes_need"):
        parts.append(f"some volumes need {', '.join(volumes_need)}")
    return "; ".join(parts)


def _volume_losses(status: Status) -> dict[str, str]:
    losses = status["tolerance"].get("volumes", []) if "tolerance" in status else []
    return {f"without {each['node']}": _volume_loss(each) for each in losses}


def _volume_loss(loss: VolumeLoss) -> str:
    effects = (
        (loss["fail_over"], "would fail over"),
        (loss["need_recovery"], "would wait for a recovery, and keep every synced write"),
        (loss["lose_writes"], "would stop, and may lose recent writes"),
    )
    return "; ".join(f"{_some(apps)} {effect}" for apps, effect in effects if apps)


def _some(names: list[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more


def _can_stop(status: Status) -> dict[str, str]:
    if "tolerance" not in status:
        return {}
    is_safe = status["tolerance"]["can_stop"]
    return {"can stop": "yes" if is_safe else "not now; see `freecloud health --can-stop`"}


def _copy(copy: PartTimeCopy) -> str:
    """Say how far a part-time node's copy is behind."""
    counts = {
        "change": copy["entries_behind"],
        "file chunk": copy["missing_chunks"],
        "SQL shard": copy["stale_shards"],
    }
    lacks = ", ".join(output.count(number, noun) for noun, number in counts.items() if number)
    if copy["missing_chunks"] is None:
        lacks += f"{', ' * bool(lacks)}some files"
    details = f" (lacks {lacks})" if lacks else ""
    details += ", and its disk is full" if copy["is_full"] else ""
    if copy["is_connected"]:
        state = "catching up" if lacks else "up to date"
    else:
        state = "away" if copy["behind_s"] is None else f"away and {output.age(copy['behind_s'])} behind"
    return f"{copy['name']} is {state}{details}"


def _quorum(quorum: Quorum) -> str:
    voters = ", ".join(quorum["voters"]) or "none"
    age_s = quorum["age_s"]
    old = "no leader seen yet" if age_s is None else f"this information is {output.age(age_s)} old"
    if quorum["has_quorum"]:
        leader = f"{quorum['leader']} (known indirectly; {old})" if quorum["by_hearsay"] else quorum["leader"]
        return f"yes: leader {leader}, voters {voters}"
    count = len(quorum["reached"])
    names = f" ({', '.join(quorum['reached'])})" if count else ""
    reached = f"{count} of {len(quorum['voters'])} voters reached{names}"
    if count >= quorum["needed"]:
        return f"NO leader yet: {reached}, {quorum['needed']} needed; {old}"
    return f"NO: {reached}, {quorum['needed']} needed; voters are {voters}; {old}"


def _sees(others: list[SeenNode]) -> str:
    """Whom this node hears, and of whom it hears nothing and since when."""
    texts = []
    for other in others:
        if other["asleep"]:
            texts.append(f"{other['name']} (asleep)")
        elif other["state"] not in ("alive", "draining"):
            since = "never seen" if other["heard_s"] is None else f"last seen {output.age(other['heard_s'])} ago"
            texts.append(f"{other['name']} ({'part-time' if other['part_time'] else other['state']}, {since})")
        elif not other["direct"]:
            texts.append(f"{other['name']} (only through other nodes)")
    seen = [other["name"] for other in others if other["state"] in ("alive", "draining") and other["direct"]]
    names = ", ".join(seen) if len(seen) <= NAMES_MAX else f"{len(seen)} nodes"
    return "; not connected: ".join([names or "none", *([", ".join(texts)] if texts else [])])


def _counts(counts: NodeCounts, asleep: int = 0) -> str:
    shown = {**counts, "away": max(0, counts["away"] - asleep), "asleep": asleep}
    parts = [f"{number} {state}" for state, number in shown.items() if number]
    return ", ".join(parts)
