"""Advice that `status`, alerts and `doctor` share, and the warnings that follow from an absent node."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

DISK_FULL = "disk-full"
DATA_DISK_FULL = "data-disk-full"
"""The code of the alert, and of the condition in a node's gossip record."""

MISSING_COPIES = "missing-copies"
"""The code of an alert. It is here because the SQL shards name it in their warnings."""


class Symptom(str):
    """A status warning that says which absent nodes cause it, so that `status` can show it under them."""

    effect: str
    nodes: frozenset[str]
    alerts: frozenset[tuple[str, str]]


def symptom(text: str, effect: str, nodes: Iterable[str], *alerts: tuple[str, str]) -> Symptom:
    """Mark a warning.

    Args:
        text: The whole warning.
        effect: The warning without its advice, or "" if it says no more than that the nodes are absent.
        nodes: The names of the nodes. Those that turn out to be running or restarting are ignored.
        alerts: The code and subject of each alert about the same problem.
    """
    marked = Symptom(text)
    marked.effect, marked.nodes, marked.alerts = effect, frozenset(nodes), frozenset(alerts)
    return marked


def advice_to_start(home: str) -> str:
    """Say how to start a node. Without its state directory, `freecloud up` may found another mesh."""
    if home:
        return f"start it with `freecloud up --home {shlex.quote(home)}` on its machine"
    return "start it with `freecloud up` on its machine, and its `--home` if it has one"


def advice_for_down_node(name: str, *, is_hosted: bool, home: str = "") -> str:
    start = "start it at its provider" if is_hosted else advice_to_start(home)
    gone = f"freecloud nodes {'remove' if is_hosted else 'replace'} {name}"
    return f"{start}; if it is running, see `freecloud nodes why {name}`; if it will not return, run `{gone}`"


def advice_for_lost_quorum(
    missing: str, *, is_moved: bool = False, is_part_time: bool = False, is_one_of_two: bool = False
) -> str:
    """Say how to regain a quorum.

    Args:
        missing: The voters that this node cannot reach, in words.
        is_moved: This node's address has changed.
        is_part_time: This node is part-time, and so is more likely to be away than the others are to be down.
        is_one_of_two: This node is one of two always-on nodes, and can take over from the other.
    """
    reach = "`freecloud nodes reach NAME HOST:PORT`"
    if is_moved:
        return f"this node's address has changed; if the others' have too, run {reach} with a new address"
    first = f"check this machine's network, or start {missing}" if is_part_time else f"start {missing}"
    last = "only if the loss is permanent, run `freecloud recover`"
    if is_one_of_two:
        last = "if it has failed, run `freecloud recover` here to take over from it"
    return f"{first}; if an address has changed, run {reach}; {last}"
