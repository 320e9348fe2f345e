"""Validation of the domain names under which an app is served."""

from __future__ import annotations

import re

DOMAIN_CHARACTERS_MAX = 253

_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")


def normalize_domain(text: str) -> str:
    """Return a domain as browsers send it in `Host`: lowercase ASCII, without a final dot.

    Raises:
        ValueError: The text is not a domain name; the message gives the cause.
    """
    name = text.strip().lower().removesuffix(".")
    if "/" in name:
        raise ValueError("give the host name only, without a scheme or path")
    if ":" in name:
        raise ValueError("give the host name only, without a port")
    if "*" in name:
        raise ValueError("wildcard domains are not supported; list each name")
    if not name.isascii():
        name = _to_ascii(name)
    labels = name.split(".")
    if len(name) > DOMAIN_CHARACTERS_MAX:
        raise ValueError(f"it is longer than {DOMAIN_CHARACTERS_MAX} characters")
    if not all(_LABEL.fullmatch(label) for label in labels):
        raise ValueError("each part must have 1 to 63 letters, digits or hyphens, and not start or end with a hyphen")
    if len(labels) < 2:
        raise ValueError("it needs at least two parts, as in example.com")
    if labels[-1].isdigit():
        raise ValueError("it is an IP address, not a name")
    if labels[-1] == "localhost":
        raise ValueError("names under localhost are reserved; every app already answers at NAME.localhost")
    return name


def _to_ascii(name: str) -> str:
    # The standard library's codec implements IDNA 2003, which maps some names differently than browsers do.
    import idna

    try:
        return idna.encode(name, uts46=True).decode().removesuffix(".")
    except idna.IDNAError as error:
        raise ValueError("it is not a valid internationalized domain name") from error
