"""Validation of the domain names under which an app is served."""

from __future__ import annotations

import re
from collections.abc import Iterable

DOMAIN_CHARACTERS_MAX = 253
PATH_CHARACTERS_MAX = 200

_PATH = re.compile(r"(/(?!\.+(/|$))[a-z0-9._~-]+)*")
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
        raise ValueError("a wildcard is not allowed here")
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


def normalize_app_domain(text: str) -> str:
    """Return a domain of an app, which may begin with `*.` and end with a path, as in `example.com/api`.

    Raises:
        ValueError: The text is not such a domain; the message gives the cause.
    """
    if "://" in text:
        raise ValueError("give the name without a scheme")
    host, path = split_domain(text.strip().removesuffix("/"))
    wildcard = "*." if host.startswith("*.") else ""
    if "*" in (base := host.removeprefix(wildcard)):
        raise ValueError("a wildcard must be the whole first part, as in *.example.com")
    if len(host := wildcard + normalize_domain(base)) > DOMAIN_CHARACTERS_MAX:
        raise ValueError(f"it is longer than {DOMAIN_CHARACTERS_MAX} characters")
    if len(path) > PATH_CHARACTERS_MAX:
        raise ValueError(f"its path is longer than {PATH_CHARACTERS_MAX} characters")
    if not _PATH.fullmatch(path):
        raise ValueError("each part of its path must have lowercase letters, digits or . _ ~ -, and not only dots")
    if f"{path}/".startswith("/.freecloud/"):
        raise ValueError("the path /.freecloud is reserved")
    return host + path


def split_domain(name: str) -> tuple[str, str]:
    """Return a domain's host, and its path or ""."""
    host, slash, path = name.partition("/")
    return host, slash + path


def is_plain_host(name: str) -> bool:
    """Check that a domain has neither a path nor a wildcard."""
    return "/" not in name and "*" not in name


def wildcard_of(host: str) -> str:
    """Return the wildcard that would cover a host, or ""."""
    label, _, rest = host.partition(".")
    return f"*.{rest}" if label and rest else ""


def sample_hosts(domains: Iterable[str]) -> tuple[str, ...]:
    """Return a Host header for each of these domains, for health checks."""
    return tuple(dict.fromkeys(split_domain(name)[0].replace("*", "www") for name in domains))


def _to_ascii(name: str) -> str:
    # The standard library's codec implements IDNA 2003, which maps some names differently than browsers do.
    import idna

    try:
        return idna.encode(name, uts46=True).decode().removesuffix(".")
    except idna.IDNAError as error:
        raise ValueError("it is not a valid internationalized domain name") from error
