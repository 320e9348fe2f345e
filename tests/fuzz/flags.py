"""Values that users give to commands. The first word of an input names the reader, and the lines are its values."""

from __future__ import annotations

from contextlib import suppress

from cli.meshes.addresses import normal_url
from cli.project.mount_flag import mounted_folders
from daemon.accounts.record import checked_name
from daemon.api.apps.keepalived import parse_floating
from daemon.apps.dns import names
from daemon.apps.dns.settings import check_name, check_settings
from daemon.apps.source.publish_flag import publish_settings
from daemon.config.config import parse_inside
from mesh.errors import UsageError
from scheduler.manifest.domain_names import normalize_app_domain
from scheduler.manifest.manifest_reader import parse as parse_manifest
from scheduler.postgres.locales import check_locale

NORMALIZERS = {"url": normal_url, "locale": check_locale, "user": checked_name, "name": check_name}
"""Each of these accepts its own result, and leaves it as it is."""

RFC2136 = "a.example\nprovider=rfc2136\ntoken=YWJjZGVmZ2g=\nserver=ns.example\nkey_name=a"
CLOUDFLARE, DUCKDNS = (f"\nprovider={each}\ntoken=abcdefghi" for each in ("cloudflare", "duckdns"))
VALUES = {
    "url": (
        "https://Bücher.example.:8443/",
        "https://a.example。",
        "http://[::1]",
        "http://a.example",
        "https://a@b",
        "https://a:b",
        "a",
    ),
    "locale": ("en_US.UTF-8", "sr-Latn-RS-u-co-phonebk", "posix", "english"),
    "user": (" Ada.L ", "-"),
    "name": ("*.Bücher.example.", "a.*.example", "a", "a." * 120 + "example"),
    "domain": ("*.example.com/api/v1/", "bücher.example"),
    "publish": ("127.0.0.1:5432:5432\n[2001:db8::1]:53:53/udp", "8080:80", "80:80\n80:81", "0:1", "a:1:1", "80"),
    "mount": ("/srv/a:/a:ro\n/srv/b:/b", "/a:/a\n/b:/a", "/a"),
    "inside": ("private, 203.0.113.0/24, 2001:db8::/32", "none"),
    "floating": ("192.168.1.50",),
    "dns": (
        *(f"{RFC2136}\n{each}" for each in ("lookup=stun:a.example", "addresses=192.0.2.1 2001:db8::1", "api=a")),
        *(f"{RFC2136}\n{each}" for each in ("algorithm=md5", "key_name=.", "key_name=", "token=????????", "token=a")),
        *(f"a.example{CLOUDFLARE}\n{each}" for each in ("api=https://a.example/", "lookup=a", "key_name=a")),
        *(f"a.example{CLOUDFLARE}\n{each}" for each in ("addresses=a", "challenge=a", "provider=a")),
        *(f"a.example{CLOUDFLARE}\naddresses=none\n{each}" for each in ("challenge=http", "nodes=a")),
        *(f"a.example{DUCKDNS}\n{each}" for each in ("", "addresses=192.0.2.1 192.0.2.2")),
        *(f"*.a.duckdns.org{DUCKDNS}", "a.example", f"a.example{DUCKDNS}\naddresses=lan\nlookup=stun:a.example"),
    ),
}
EXAMPLES = tuple(f"{reader} {value}".encode() for reader, values in VALUES.items() for value in values)
WORDS = (b".", b":", b"/", b"[", b"]", b"%", b"*", b"-", b"\n", b" ", b"\xff", b"xn--", *map(str.encode, "²ß。℀İ"))
PARSERS = {
    "cli/meshes/addresses.py": "with_nodes _endpoints_of",
    "cli/project/mount_flag.py": "",
    "daemon/apps/dns/settings.py": "",
    "daemon/apps/source/publish_flag.py": "",
    "scheduler/postgres/locales.py": "",
}


def parse(raw: bytes) -> None:
    reader, _, text = raw.decode(errors="surrogateescape").partition(" ")
    with suppress(UsageError):
        if reader in NORMALIZERS:
            _check_normal(NORMALIZERS[reader], text)
        elif reader == "domain":
            _domain(text)
        elif reader == "publish":
            _publish(text.split("\n"))
        elif reader == "mount":
            assert all(each.startswith("/") for each in mounted_folders(text.split("\n")).values())
        elif reader == "inside":
            parse_inside(text)
        elif reader == "floating":
            assert str(parse_floating(text)) == text
        elif reader == "dns":
            _dns(*text.split("\n"))


def _check_normal(normalize, text: str) -> None:
    normal = normalize(text)
    try:
        assert normalize(normal) == normal and normal.isprintable()
    except (UsageError, ValueError) as error:
        raise AssertionError(f"{normal!r} is refused: {error}") from error


def _domain(text: str) -> None:
    try:
        normalize_app_domain(text)
    except ValueError:
        return
    _check_normal(normalize_app_domain, text)


def _publish(flags: list[str]) -> None:
    settings = "".join(f"{key}: {value}\n" for key, value in publish_settings(flags, chooses_kind=True).items())
    assert len(parse_manifest(f"name: a\nimage: a\n{settings}").container.udp_ports) <= len(flags)


def _dns(name: str, *lines: str) -> None:
    given = dict(line.partition("=")[::2] for line in lines)
    given = {key: value.split() if key in ("addresses", "nodes") else value for key, value in given.items()}
    made = check_settings(check_name(name), given | {"ttl_s": None, "ipv6": None}, None)
    assert names.decode(names.encode(made)) == made
