"""Reads the sentences in which versions before feature level 30 stored scheduling decisions.

Their assignments outlive an upgrade, so never change these texts. They are copies, so that the messages which users see
can be reworded.
"""

from __future__ import annotations

import re

_LEASE = "; it has a lease, because the volumes that it mounts fail over"
_MOVE = re.compile(r"replaces (\S+) on ")


def has_lease(reason: str) -> bool:
    return reason.endswith(_LEASE)


def moved_from(reason: str) -> str:
    match = _MOVE.match(reason)
    return match[1] if match else ""
