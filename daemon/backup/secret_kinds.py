"""Looks up whether a backup copies, converts or omits a secret. Each feature declares that for its own kinds.

The name of an internal secret (one that is not listed to users) starts with its kind and a colon.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto


class Treatment(Enum):
    BEFORE_APPS = auto()  # copied, because releases name it
    AFTER_APPS = auto()  # copied, once the apps and their domains exist
    CONVERTED = auto()  # saved as a record of its own, because it holds ids of the old mesh
    LEFT_OUT = auto()


def treatment_of(name: str, kinds: Mapping[str, Treatment]) -> Treatment | None:
    """Return how a backup treats a secret, or None if its kind is unknown. The longest prefix decides."""
    if ":" not in name:
        return Treatment.BEFORE_APPS
    prefixes = [prefix for prefix in kinds if name.startswith(prefix)]
    return kinds[max(prefixes, key=len)] if prefixes else None
