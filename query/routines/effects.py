"""Guesses from its text whether a user-defined function has side effects.

Functions are volatile by default, also those that only compute or read. The answer decides no more than the order of
conditions, in which such a function often guards a later one: `is_number(v) AND v::int > 0`.
"""

from __future__ import annotations

import re

from query.catalog.catalog import Catalog
from query.catalog.definitions import Function

_EFFECT = re.compile(
    r"\b(insert|update|delete|truncate|share|lock|set|reset|create|alter|drop|grant|revoke"
    r"|comment|refresh|nextval|setval|setseed|set_config|set_limit|pg_(try_|advisory|sleep|cancel|terminate)\w*)\b",
    re.IGNORECASE,
)
_WEAK_EFFECT = re.compile(r"\b(execute|raise\s+(debug|log|info|notice|warning))\b", re.IGNORECASE)
_HANDLER = re.compile(r"\bexception\s+when\b", re.IGNORECASE)
"""A function that catches errors and has only weak effects is probably a guard, which tries a cast."""

_CALLED = re.compile(r'(?:"([^"]{1,63})"|\b(\w[\w$]{0,62}))\s*\(')


def may_have_effects(catalog: Catalog, function: Function) -> bool:
    """Return whether a function is volatile, and its body names a side effect or a volatile user-defined function."""
    if function.volatility != "v":
        return False
    if _EFFECT.search(function.body) or (_WEAK_EFFECT.search(function.body) and not _HANDLER.search(function.body)):
        return True
    called = {quoted or plain.lower() for quoted, plain in _CALLED.findall(function.body)}
    others = (found for _, found in catalog.objects.values() if isinstance(found, Function))
    return bool(called) and any(other.volatility == "v" and other.name in called for other in others)
