"""Recognises the host names that exist only on a home or office network. No I/O."""

from __future__ import annotations

HOME_SUFFIXES = (
    # Reserved for local use: RFC 6761, RFC 6762, RFC 8375, RFC 9476, and ICANN's `.internal`.
    ".localhost", ".local", ".arpa", ".alt", ".internal",
    # Not delegated, and used by routers and administrators; see RFC 6762, appendix G.
    ".lan", ".home", ".corp", ".mail", ".intranet", ".intra", ".intern", ".private", ".priv", ".localdomain",
    ".localnet", ".lokal", ".loc", ".domain", ".workgroup", ".homenet", ".homelab", ".lab", ".nas", ".server", ".vpn",
    ".wlan", ".wifi", ".router", ".gateway", ".modem", ".hub", ".station", ".homestation", ".ip", ".belkin", ".dlink",
    ".openwrt", ".docker", ".lxd", ".incus", ".svc", ".consul",
    # Registered by the makers of routers and VPNs, for their customers' private networks.
    ".fritz.box", ".attlocal.net", ".mynetworksettings.com", ".ts.net", ".netbird.cloud",
)  # fmt: skip
"""`.test` and `.example` are left out, because tests and manuals use them in place of public names."""


def is_home_name(domain: str) -> bool:
    """Check whether a host name is a single label or has a home network's suffix. It may have a wildcard and a path."""
    host = domain.partition("/")[0].lower().removesuffix(".")
    return "." not in host or f".{host}".endswith(HOME_SUFFIXES)
