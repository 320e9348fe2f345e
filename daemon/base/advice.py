"""Advice that `status`, alerts and `doctor` share."""

from __future__ import annotations


def advice_for_down_node(name: str, *, is_hosted: bool) -> str:
    start = "start it at its provider" if is_hosted else "start it with `freecloud up` on its machine"
    return f"{start}; if it is running, see `freecloud nodes why {name}`"
