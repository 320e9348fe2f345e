"""The path of a request to a host that two apps share."""

from __future__ import annotations

import posixpath
from urllib.parse import unquote_to_bytes

from scheduler.ingress.host_rules import HostRules
from scheduler.ingress.routes import AppMatch

SITE, API = AppMatch("site", b""), AppMatch("api", b"/api")
RULES = HostRules({"*.example.com": SITE, "a.example.com/api": API})
EXAMPLES = (b"", b"api", b"api/a", b"a/../api/", b"%61pi/;a", b"Apis//a")
WORDS = (b"/", b"api", b"..", b"%2e", b"%2f", b"%25", b"%5c", b"\\", b";", b"%20", b"%00", b"API")
PARSERS = {"scheduler/ingress/host_rules.py": "HostRules.__init__ HostRules._tables split_entries"}


def parse(raw: bytes) -> None:
    """Check that a request reaches an app only if a server that decodes and normalizes the path would agree."""
    found = RULES.find("a.example.com", b"/" + raw)
    assert RULES.find("example.org", b"/" + raw) is None
    if found in (SITE, API):
        normal = posixpath.normpath(b"/" + unquote_to_bytes(raw).lstrip(b"/"))
        assert (normal + b"/").startswith(b"/api/") == (found == API)
