"""Groups the warnings and alerts of `status` under the absent nodes that cause them, each group with one advice."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from consensus.ledger.records import Member
from consensus.ledger.voters import is_stopping
from daemon.api.services import Services
from daemon.base.advice import Symptom, advice_for_down_node, advice_for_lost_quorum, advice_to_start
from daemon.cluster.discovery.address_book import has_moved
from daemon.cluster.member_status import home_of, observed
from daemon.cluster.sync_times import other_of_two
from daemon.documents.alerts import Alert
from daemon.documents.status import Outage, Status
from daemon.monitoring.alerts.causes import reporting_node
from daemon.monitoring.alerts.findings import CRITICAL, FILES, MISSING_COPIES, NO_QUORUM, NODE_DOWN, WARNING


def absent_members(services: Services) -> dict[str, Member]:
    """Return the members that are down or stopped, by name. One that restarts or sleeps at its provider is neither."""
    ledger, absent = services.ledger, {}
    for node, member in ledger.state.active_members().items():
        state = observed(services, node).state
        is_missed = state == "unknown" and (node in ledger.state.outs or ledger.leader is None or is_stopping(member))
        if (state in ("down", "left") or is_missed) and member.seen_alive and not services.sleep.is_resting(node):
            absent[member.name] = member
    return absent


def has_own_address_changed(services: Services) -> bool:
    own_address = services.config.advertise or services.addresses["mesh"]
    return has_moved(services.ledger.state.members.get(services.identity.node_id), own_address)


def quorum_advice(services: Services, missing: Collection[str]) -> str:
    me = services.ledger.state.members.get(services.identity.node_id)
    return advice_for_lost_quorum(
        ", ".join(sorted(missing)) or "the other nodes",
        is_moved=has_own_address_changed(services),
        is_part_time=me is not None and me.is_part_time,
        is_one_of_two=other_of_two(services.ledger.state, services.identity.node_id) is not None,
    )


def find_outages(services: Services, status: Status) -> list[Outage]:
    """Return one outage for each absent node that causes a problem, or one for all if they have ended the quorum."""
    absent, quorum = absent_members(services), status["quorum"]
    if not absent:
        return []
    symptoms = [each for each in status["warnings"] if isinstance(each, Symptom)]
    alerts = status.get("alerts", [])
    missing = absent.keys() & set(quorum["voters"])
    if not quorum["has_quorum"] and len(quorum["voters"]) - len(missing) < quorum["needed"]:
        outage = _gather(services, absent, symptoms, alerts, (NO_QUORUM, ""))
        outage["code"], outage["severity"] = NO_QUORUM, CRITICAL
        outage["nodes"] = sorted(name for name, member in absent.items() if name in missing or not member.is_part_time)
        cause = f"{status['node']['name']} cannot reach {', '.join(outage['nodes'])}"
        outage["summary"] = f"no quorum: {cause}, so writes are unavailable, but running apps keep running"
        outage["hint"] = quorum_advice(services, missing)
        return [outage]
    outages = []
    for name, member in sorted(absent.items()):
        outage = _gather(services, {name: member}, symptoms, alerts, (NODE_DOWN, name))
        is_stopped = is_stopping(member) or observed(services, member.node_id).state == "left"
        if outage["effects"] or (outage["warnings"] and not is_stopped):
            _describe(services, outage, member, is_stopped=is_stopped)
            outages.append(outage)
    return sorted(outages, key=lambda each: each["severity"] != CRITICAL)


def _gather(
    services: Services,
    absent: Mapping[str, Member],
    symptoms: Sequence[Symptom],
    alerts: Sequence[Alert],
    own_key: tuple[str, str],
) -> Outage:
    caused = [each for each in symptoms if not each.nodes.isdisjoint(absent)]
    keys = {own_key, *((NODE_DOWN, name) for name in absent)}.union(*(each.alerts for each in caused))
    effects = [each.effect for each in caused if each.effect]
    holders = services.ledger.state.layout.table
    holds_files = holders is not None and any(each.node_id in holders.nodes for each in absent.values())
    grouped = []
    for alert in alerts:
        if (alert["code"], alert["subject"]) in keys:
            grouped.append(alert)
        elif (alert["code"], alert["subject"]) == (MISSING_COPIES, FILES) and holds_files:
            grouped.append(alert)
            effects.append(alert["summary"])
        elif reporting_node(services.ledger.state, alert["code"], alert["subject"]) in absent:
            grouped.append(alert)
            effects.append(f"last reported: {alert['summary']}")
    return {
        "code": NODE_DOWN,
        "nodes": list(absent),
        "severity": CRITICAL if any(each["severity"] == CRITICAL for each in grouped) else WARNING,
        "summary": "",
        "hint": "",
        "effects": effects,
        "alerts": [each["id"] for each in grouped],
        "warnings": [str(each) for each in caused],
    }


def _describe(services: Services, outage: Outage, member: Member, *, is_stopped: bool) -> None:
    name, is_hosted = member.name, member.node_id in services.ledger.state.hosted
    home = home_of(services, member)
    if is_hosted or not (is_stopped or member.is_part_time):
        outage["summary"] = f"node {name} is down"
        outage["hint"] = advice_for_down_node(name, is_hosted=is_hosted, home=home)
        outage["severity"] = CRITICAL if member.trusted else outage["severity"]
        return
    outage["summary"] = f"node {name} was stopped with `freecloud down`" if is_stopped else f"node {name} is away"
    replace = f"`freecloud nodes replace {name} --gone`"
    outage["hint"] = f"{advice_to_start(home)}; if it will not return, run {replace}"
