"""Reading the `sticky` and `http` keys of a manifest."""

from __future__ import annotations

from scheduler.manifest.manifest import Http
from scheduler.manifest.manifest_fields import Section

TIMEOUT_S_MAX = 3600
BODY_BYTES_MAX = 1 << 40


def read_http(top: Section) -> Http:
    """Read both keys."""
    sticky = top.flag("sticky", False)
    if not top.has("http"):
        return Http(sticky)
    section = Section(top.node_of("http"), "http", ("timeout", "max_body"))
    return Http(
        sticky,
        timeout_s=section.duration_s("timeout", 0.0, 1, TIMEOUT_S_MAX),
        body_bytes_max=section.size_bytes("max_body", 0, 1024, BODY_BYTES_MAX),
    )
