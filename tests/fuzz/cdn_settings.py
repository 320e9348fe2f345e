"""A CDN's URL, addresses and Cloudflare settings, as a user types them."""

from __future__ import annotations

from daemon.files.cdn.settings import Settings, check_cdn, decode, encode
from mesh.errors import UsageError

_ZONE = b"0123456789abcdef" * 2
EXAMPLES = (
    b"https://cdn.example.com||||",
    b"http://[::1]:8080/site/ https://A.example:443|203.0.113.7 2001:db8::/32|||",
    b"https://a.example|10.0.0.0/8|" + _ZONE + b"|Bearer token|https://api.example/v4",
    b"https://a.example||" + _ZONE + b"||",
    b"https://a.example||zone|token|",
    b"https://a.example|0.0.0.0/0|||",
    b"https://user@a.example/?q||||",
    b"https://a.example/../b||||",
    b"https://a.example/" + b"a" * 512 + b"||||",
    b"https://a.example|" + b"::1 " * 257 + b"|||",
    b"ftp://a.example||||",
    b"||||",
)
WORDS = (b"|", b" ", b"://", b"/", b"..", b"%", b"@", b"[", b"]", b":0", b"\r\n", b"\xc3\xa9", b"\xff", b"xn--")


def parse(raw: bytes) -> None:
    """Check that accepted settings can be stored, are safe in a request, and are accepted again unchanged."""
    urls, addresses, zone, token, api = (raw.decode(errors="surrogateescape") + "||||").split("|")[:5]
    try:
        cdn = check_cdn(urls.split(" ") if urls else [], addresses.split(), zone, token, api)
    except UsageError:
        return
    settings = Settings("bucket", "id", cdn=cdn)
    assert decode(encode(settings)) == settings
    assert all(each.isascii() and each.isprintable() and " " not in each for each in (*cdn.urls, *settings.hosts()))
    again = check_cdn(cdn.urls, cdn.addresses, "", "", "")
    assert (again.urls, again.addresses) == (cdn.urls, cdn.addresses)
