"""Parses an external PostgreSQL server's URL. No error quotes the URL, because any part may be a password.

Source: PostgreSQL 15, sections 34.1.1.2 (connection URIs) and 34.19 (SSL support).
"""

from __future__ import annotations

import re
from dataclasses import field
from ipaddress import IPv6Address
from urllib.parse import quote, unquote

from mesh.dataclass import dataclass
from mesh.errors import UsageError

URL_BYTES_MAX = 48 * 1024
"""Including the CA certificates, which are stored as the value of `sslrootcert`."""

PORT = 5432
CONNECT_S, CONNECT_S_MAX = 15, 60
SYSTEM = "system"
PEM = "-----BEGIN CERTIFICATE-----"

UNVERIFIED_MODES = ("allow", "prefer", "require")
NO_VERIFY = "no-verify"
"""As in node-postgres: TLS without verification, also at a public address. It is stored as `require`."""

SSL_MODES = ("disable", *UNVERIFIED_MODES, NO_VERIFY, "verify-ca", "verify-full")
BINDING_MODES = ("disable", "prefer", "require")

KNOWN = frozenset(
    "host port dbname user password sslmode ssl sslrootcert channel_binding options application_name "  # noqa: SIM905
    "connect_timeout".split()
)
IGNORED = frozenset({"pgbouncer", "supa", "connection_limit", "pool_timeout", "gssencmode", "sslnegotiation"})
"""Providers add these for particular drivers. They do not affect which server is reached or how it is verified."""

_PASTED = re.compile(r"""(?:psql\s+|cockroach\s+sql\s+--url[= ]\s*|(?:export\s+)?\w+\s*=\s*)?(["']?)(.*)\1;?""", re.S)
_PLACE = re.compile(r"(?:\[(?P<v6>[^\]]*)\]|(?P<host>[^:\[\]]*))(?::(?P<port>.*))?", re.S)
_HOST = re.compile(r"(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?", re.A)
_PLACEHOLDER = re.compile(r"[\[<][A-Z_ -]*PASSWORD[A-Z_ -]*[\]>]|\*{3,}", re.I)
_ENCODE = "percent-encode special characters in the user name and password, such as %40 for @ and %2F for /"


@dataclass(frozen=True, slots=True)
class Address:
    """The host, credentials and TLS options for logging in to an external PostgreSQL server."""

    host: str
    port: int
    database: str
    user: str
    password: str = field(default="", repr=False)
    sslmode: str = "prefer"
    roots: str = field(default="", repr=False)  # trusted CA certificates as PEM; "": those of the system
    channel_binding: str = "prefer"
    options: str = field(default="", repr=False)  # some providers accept a password here
    application_name: str = ""
    connect_s: int = CONNECT_S
    is_pooled: bool = field(default=False, compare=False)  # the URL had pgbouncer=true, which `url` leaves out
    may_skip_verification: bool = field(default=False, compare=False)  # the URL had sslmode=no-verify

    @property
    def place(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def url(self) -> str:
        """Return the URL that parses to this address. It contains the password."""
        parameters = {
            "sslmode": self.sslmode,
            "sslrootcert": self.roots,
            "channel_binding": self.channel_binding,
            "options": self.options,
            "application_name": self.application_name,
            "connect_timeout": str(self.connect_s),
        }
        query = "&".join(f"{name}={quote(value, safe='/+')}" for name, value in parameters.items() if value)
        user, password, database = (quote(part, safe="") for part in (self.user, self.password, self.database))
        return f"postgresql://{user}:{password}@{self.place}/{database}?{query}"


def parse_url(text: str, roots: str = "") -> Address:
    """Parse a URL, alone or as pasted from a provider's console: quoted, after `psql`, or as `NAME=URL`.

    Args:
        roots: The CA certificates to trust, as PEM. They replace the file that `sslrootcert` names.

    Raises:
        UsageError: `instance.url`.
    """
    if len(text) > URL_BYTES_MAX:
        raise _too_long()
    values = _split(text)
    if roots:
        values["sslrootcert"] = roots
    host, user = values.get("host", ""), values.get("user", "")
    _check_host(host)
    if not user:
        raise _invalid("it has no user name")
    if _PLACEHOLDER.fullmatch(values.get("password", "")):
        raise _invalid("its password is a placeholder", "replace the placeholder with the real password")
    sslmode, roots = _tls(values)
    address = Address(
        host,
        _number(values, "port", PORT, 65535),
        values.get("dbname", user),
        user,
        values.get("password", ""),
        sslmode,
        roots,
        _choice(values, "channel_binding", BINDING_MODES, "prefer"),
        values.get("options", ""),
        values.get("application_name", ""),
        _number(values, "connect_timeout", CONNECT_S, CONNECT_S_MAX, is_capped=True),
        values.get("pgbouncer", "").lower() == "true",
        values.get("sslmode") == NO_VERIFY,
    )
    if len(address.url()) > URL_BYTES_MAX:
        raise _too_long()
    return address


def _split(text: str) -> dict[str, str]:
    """Return the non-empty parts of a URL under libpq's parameter names."""
    pasted = _PASTED.fullmatch(text.lstrip("\ufeff").strip())
    assert pasted is not None, "every part of the pattern is optional"
    scheme, _, rest = pasted[2].partition("://")
    if scheme not in ("postgres", "postgresql"):
        raise _invalid("it does not start with postgresql:// or postgres://")
    if "\n" in rest or "\r" in rest:
        raise _invalid("it has more than one line")
    authority, slash, path = rest.partition("/")
    login, _, place = authority.rpartition("@")
    if "@" in path:
        raise _invalid("it has an @ after the first /", _ENCODE)
    location, _, query = (place + slash + path).partition("?")
    place, _, database = location.partition("/")
    user, _, password = login.partition(":")
    if "," in place:
        raise _invalid("it names more than one host")
    found = _PLACE.fullmatch(place)
    if found is None:
        raise _invalid("its host is malformed")
    host = found["v6"] or found["host"] or ""
    values = {"user": user, "password": password, "host": host, "port": found["port"] or "", "dbname": database}
    for parameter in filter(None, query.split("&")):
        name, equals, value = parameter.partition("=")
        if (name in KNOWN or name == "pgbouncer") and equals:
            values[name] = value
        elif name not in IGNORED:
            shown = (
                f"the parameter {name}" if equals and re.fullmatch("[a-z_]{1,32}", name) else "one of its parameters"
            )
            raise _invalid(f"{shown} is not supported", f"remove it; supported are {', '.join(sorted(KNOWN))}")
    return {name: _decoded(value) for name, value in values.items() if value}


def _decoded(value: str) -> str:
    if re.search("%(?![0-9A-Fa-f]{2})", value):
        raise _invalid("it has a % that is not followed by two hexadecimal digits", "write a literal % as %25")
    try:
        decoded = unquote(value, errors="strict")
        decoded.encode()
    except UnicodeError:
        raise _invalid("it is not valid UTF-8") from None
    if "\0" in decoded:
        raise _invalid("it contains a NUL character")
    return decoded


def _check_host(host: str) -> None:
    if not host or host.startswith(("/", "@")):
        raise _invalid("it has no host name", "every node must reach the server by TCP; Unix sockets are not supported")
    if ":" in host:
        try:
            IPv6Address(host)
        except ValueError:
            raise _invalid("its host is not a valid IPv6 address") from None
    if "%" in host or len(host) > 253 or not (":" in host or _HOST.fullmatch(host)):
        raise _invalid("its host is malformed")


def _tls(values: dict[str, str]) -> tuple[str, str]:
    """Return the TLS mode and the CA certificates. As in libpq, naming certificates turns verification on."""
    roots = values.get("sslrootcert", "")
    wants_tls = _choice(values, "ssl", ("true", "false"), "false") == "true"
    default = "verify-full" if roots == SYSTEM else "require" if wants_tls or roots else "prefer"
    mode = _choice(values, "sslmode", SSL_MODES, default)
    if roots == SYSTEM:
        if mode != "verify-full":
            raise _invalid("sslrootcert=system requires sslmode=verify-full")
        return mode, ""
    if mode == NO_VERIFY:
        if roots:
            raise _invalid("sslmode=no-verify contradicts sslrootcert", "remove one of them")
        return "require", ""
    if roots and PEM not in roots:
        hint = "`freecloud db attach` reads the file; API clients send its contents as `ca`"
        raise _invalid("sslrootcert is neither `system` nor a PEM certificate", hint)
    if mode == "verify-ca" and not roots:
        hint = "add sslrootcert=FILE, or use sslmode=verify-full with the system's CA certificates"
        raise _invalid("sslmode=verify-ca requires a CA certificate", hint)
    return ("verify-ca" if roots and mode in UNVERIFIED_MODES else mode), roots


def _choice(values: dict[str, str], name: str, choices: tuple[str, ...], default: str) -> str:
    value = values.get(name, default)
    if value not in choices:
        raise _invalid(f"its {name} is not one of {', '.join(choices)}")
    return value


def _number(values: dict[str, str], name: str, default: int, most: int, *, is_capped: bool = False) -> int:
    text = values.get(name, str(default))
    if re.fullmatch("[0-9]{1,9}", text):
        if 1 <= int(text) <= most:
            return int(text)
        if is_capped:
            return most
    raise _invalid(f"its {name} is not a number from 1 to {most}")


def _too_long() -> UsageError:
    hint = "use a file that holds only the server's own CA certificate"
    return _invalid(f"with its CA certificates it is longer than {URL_BYTES_MAX >> 10} KiB", hint)


def _invalid(why: str, hint: str = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE") -> UsageError:
    return UsageError("the database URL is invalid", why=why, hint=hint, code="instance.url")
