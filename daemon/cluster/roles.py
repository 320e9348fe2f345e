"""Describes what a mesh of a given size survives, and finds the nodes that should be part-time."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from consensus.ledger.records import Member, MemberStatus
from consensus.ledger.voters import voter_count
from gossip.events import Observation
from mesh.names import NodeId

BATTERY = "battery"
"""The condition in the gossip record of a machine that has a battery."""

POWER_SUPPLIES = Path("/sys/class/power_supply")

ABSENCES_MIN, ABSENCES_DAYS = 3, 7
"""A node is often away if it has been down or stopped this many times within this many days."""


def has_battery(supplies: Path = POWER_SUPPLIES) -> bool:
    """Check for a battery that powers this machine. Those of mice and headsets have the scope `Device`."""

    def attribute(supply: Path, name: str) -> str:
        with suppress(OSError):  # most attributes are optional
            return (supply / name).read_text(errors="replace").strip()
        return ""

    return any(
        attribute(each, "type") == "Battery"
        and attribute(each, "scope") != "Device"
        and attribute(each, "present") != "0"
        for each in supplies.glob("*")
    )


def count_absences(history: Iterable[Observation], now_ms: int) -> int:
    """Count the times that a node went down or was stopped in the last `ABSENCES_DAYS` days."""
    count, is_away = 0, False
    for each in history:
        if each.kind in ("down", "left") and not is_away:
            count += now_ms - each.at_wall_ms <= ABSENCES_DAYS * 86_400_000
            is_away = True
        elif each.kind == "alive":
            is_away = False
    return count


def part_time_command(name: str) -> str:
    return f"`freecloud nodes set {name} --part-time`"


def suggestion(name: str, *, battery: bool, absences: int, always_on: int) -> str:
    """Suggest `--part-time` for a voter that has a battery or is often away. Return "" for any other."""
    if always_on < 2 or not (battery or absences >= ABSENCES_MIN):
        return ""
    sign = "has a battery" if battery else f"was away {absences} times in {ABSENCES_DAYS} days"
    effect = {
        2: "writes stop or have one copy whenever it is off",
        3: "the mesh tolerates no other failure while it is off",
    }.get(always_on, "each absence raises an alert and starts a repair")
    price = "; writes then need both other nodes" if always_on == 3 else ""
    return f"{name} {sign}, and {effect}; if it is not always on, run {part_time_command(name)}{price}"


def tolerance_notice(members: Collection[Member], removed: Member) -> str:
    """Say which failures the mesh cannot survive without this member, or return "" if that does not change."""
    others = [member.name for member in members if member.is_always_on and member.node_id != removed.node_id]
    if not removed.is_always_on or not others:
        return ""
    without = f"without {removed.name}, the mesh tolerates"
    if len(others) == 1:
        return f"{without} no failure: new data is acknowledged when only {others[0]} has it"
    if len(others) == 2:
        return f"{without} no failure of its main node, which is {' or '.join(sorted(others))}"
    if voter_count(len(others)) < voter_count(len(others) + 1):
        return f"{without} the failure of one node instead of two"
    return ""


def size_warning(members: Collection[Member], *, has_main_node: bool = False) -> str:
    """Describe the limits of a mesh with fewer than three always-on nodes, or return ""."""
    always_on = [member.name for member in members if member.is_always_on]
    has_part_time = any(member.is_part_time for member in members)
    if len(always_on) == 2:
        nodes = "always-on nodes" if has_part_time else "nodes"
        if has_main_node:
            return f"only two {nodes}: the loss of the main node stops writes until `freecloud recover`; add a third"
        return (
            f"only two {nodes}: data survives the loss of one, but writes need both; add a third to tolerate a failure"
        )
    if len(always_on) == 1 and has_part_time:
        return (
            f"only one always-on node: writes are acknowledged with one copy, so if {always_on[0]} is lost, so are the "
            "changes that no part-time node has fetched"
        )
    if len(always_on) == 1:
        return "only one node: its data is lost if it fails; add a second with `freecloud invite`"
    return ""


def join_notice(members: Collection[Member], joined: NodeId) -> str:
    """Explain to a node that has just joined what its role means for the mesh, or return ""."""
    trusted = [member for member in members if member.trusted and member.status is not MemberStatus.REMOVED]
    me = next((member for member in trusted if member.node_id == joined), None)
    others = [member.name for member in trusted if member.is_always_on and member is not me]
    if me is None:
        return ""
    if me.is_always_on and len(others) == 1:
        return (
            f"the mesh now has two always-on nodes, and both get every write. By default {others[0]} is the main "
            f"node, which continues alone while {me.name} is off; if {others[0]} is lost, run `freecloud recover` "
            f"here. If {me.name} sleeps or is often off, run {part_time_command(me.name)}"
        )
    if not me.is_part_time:
        return ""
    copies = f"; {others[0]} acknowledges writes with one copy" if len(others) == 1 else ""
    return f"this node is part-time: it keeps an extra copy of the data, and nothing waits for it{copies}"
