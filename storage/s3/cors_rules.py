"""A bucket's CORS rules, and the headers that they give a request from a browser. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class CorsRule:
    """One CORS rule of a bucket: the origins, methods and headers that it allows.

    Each origin and header may contain one `*`, which matches any text.
    """

    origins: tuple[str, ...]
    methods: tuple[str, ...]
    headers: tuple[str, ...] = ()
    exposed: tuple[str, ...] = ()
    max_age_s: int | None = None
    rule_id: str | None = None

    def allows(self, origin: str, method: str, headers: Sequence[str]) -> bool:
        return (
            method in self.methods
            and any(_matches(pattern, origin) for pattern in self.origins)
            and all(any(_matches(pattern, name) for pattern in self.headers) for name in headers)
        )


def cors_headers(rules: Sequence[CorsRule], origin: str, method: str, headers: Sequence[str] = ()) -> dict[str, str]:
    """Return the response headers of the first rule that allows the request, or none.

    Args:
        headers: The names of the request headers that a preflight asks for.
    """
    rule = next((rule for rule in rules if rule.allows(origin, method, headers)), None)
    if rule is None:
        return {}
    is_open = "*" in rule.origins
    found = {
        "access-control-allow-origin": "*" if is_open else origin,
        "access-control-allow-credentials": "" if is_open else "true",
        "access-control-allow-methods": ", ".join(rule.methods),
        "access-control-allow-headers": ", ".join(headers),
        "access-control-expose-headers": ", ".join(rule.exposed),
        "access-control-max-age": "" if rule.max_age_s is None else str(rule.max_age_s),
    }
    return {name: value for name, value in found.items() if value}


def _matches(pattern: str, text: str) -> bool:
    start, star, end = pattern.lower().partition("*")
    text = text.lower()
    if not star:
        return text == start
    return len(text) >= len(start) + len(end) and text.startswith(start) and text.endswith(end)
