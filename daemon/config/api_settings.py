"""A node's settings for its host names, and for the TLS certificate of its API and its S3 port.

Like the API's address, a value given by flag or environment variable is saved for later starts. The value `off` clears
a saved setting.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Mapping
from pathlib import Path

from daemon.config.remembered import OFF, given_values, read_remembered, to_remember, write_remembered
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.manifest.domain_names import normalize_domain

CERTIFICATE_SETTINGS = ("tls_cert", "tls_key")
API_SETTINGS = ("names", "ingress_names", "s3_url", *CERTIFICATE_SETTINGS)
REMEMBERED = "api.json"

NAMES_MAX = 32
HOST_CHARACTERS_MAX = 253

_NAME = re.compile(r"(\[[0-9a-f:.]+\]|[^:\[\]]+)(?::([0-9]{1,5}))?")
_LABEL = re.compile(r"[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?")


@dataclass(frozen=True, slots=True)
class ApiSettings:
    names: tuple[str, ...] = ()  # HOST or HOST:PORT, as browsers spell them
    certificate: Path | None = None
    key: Path | None = None  # None: the key is in the certificate's file
    certificate_is_given: bool = False  # by a flag or a variable of this start
    remembered: tuple[tuple[str, str], ...] = ()
    s3_url: str = ""  # the origin that leads to the S3 port, such as that of a reverse proxy
    ingress_names: tuple[str, ...] = ()  # further hosts under which the ingress serves private apps


def load_api_settings(
    home: Path, flags: Mapping[str, object], environment: Mapping[str, str], toml: Mapping[str, object]
) -> ApiSettings:
    """Read the settings: flags win over the environment, then `freecloud.toml`, then the remembered values.

    Raises:
        UsageError: A value is invalid.
    """
    given = given_values(API_SETTINGS, flags, environment, paths=CERTIFICATE_SETTINGS)
    stored = read_remembered(home / REMEMBERED, API_SETTINGS, "names, tls_cert and tls_key")
    if "tls_cert" in given or "tls_cert" in toml:
        stored.pop("tls_key", None)  # it belongs to the previous certificate
    remembered = {name: value for name, value in stored.items() if name not in toml} | given
    values = {name: value for name, value in {**toml, **remembered}.items() if value not in ("", OFF, False)}
    certificate, key = (_path(home, name, values.get(name)) for name in CERTIFICATE_SETTINGS)
    if key is not None and certificate is None and given.get("tls_cert") != OFF:
        raise UsageError("tls_key is set, but tls_cert is not", hint="add --tls-cert FILE, or remove tls_key")
    if certificate is None:
        remembered.pop("tls_key", None)
    return ApiSettings(
        names=_names(values.get("names", "")),
        certificate=certificate,
        key=key if certificate else None,
        certificate_is_given=certificate is not None and not given.keys().isdisjoint(CERTIFICATE_SETTINGS),
        remembered=to_remember(remembered),
        s3_url=_s3_url(values["s3_url"]) if "s3_url" in values else "",
        ingress_names=_names(values.get("ingress_names", ""), "ingress_names"),
    )


def remember_api_settings(home: Path, settings: ApiSettings) -> None:
    write_remembered(home / REMEMBERED, settings.remembered)


def split_name(name: str) -> tuple[str, int | None]:
    """Return the host, without brackets, and the port of an entry of `names`."""
    host, colon, port = name.rpartition(":")
    return (host.strip("[]"), int(port)) if colon and port.isdigit() else (name.strip("[]"), None)


def _path(home: Path, setting: str, value: object) -> Path | None:
    """Resolve a relative path against the home. Symbolic links stay, because certbot renews by changing them."""
    if value is None:
        return None
    if not isinstance(value, str) or not value.isprintable() or "-----BEGIN" in value:
        raise UsageError(f"{setting} must be the path of a PEM file")  # the value may be a private key
    return home / os.path.expanduser(value)  # noqa: PTH111 (Path.expanduser raises for an unknown user)


def _s3_url(value: object) -> str:
    """Return the origin as clients spell it. It has no path, because the signature of a request covers the path."""
    scheme, _, rest = str(value).strip().lower().removesuffix("/").partition("://")
    if scheme not in ("http", "https") or not re.fullmatch(r"[^/?#@]+", rest):
        why = "it must be http:// or https://, a host and an optional port, without a path or a password"
        raise UsageError("invalid s3_url", why=why, hint="for example, --s3-url https://s3.example.com")
    return f"{scheme}://{_name(rest, 's3_url')}".removesuffix(":443" if scheme == "https" else ":80")


def _names(value: object, setting: str = "names") -> tuple[str, ...]:
    items = value if isinstance(value, list) else [value]
    if not all(isinstance(item, str) for item in items):
        raise UsageError(
            f"{setting} must be a list of host names", hint=f'for example, {setting} = ["cloud.example.com"]'
        )
    texts = (text.strip() for item in items for text in str(item).split(","))
    names = tuple(dict.fromkeys(_name(text, setting) for text in texts if text))
    if len(names) > NAMES_MAX:
        raise UsageError(f"{setting} has {len(names)} entries", why=f"the limit is {NAMES_MAX}")
    return names


def _name(text: str, setting: str) -> str:
    try:
        if "/" in text:
            raise ValueError("give the host name only, without a scheme or path")
        if not (found := _NAME.fullmatch(text.lower())):
            raise ValueError("it must be HOST or HOST:PORT, with an IPv6 address in brackets")
        if found[2] and not 0 < int(found[2]) <= 65535:
            raise ValueError("a port is a number from 1 to 65535")
        return _host(found[1]) + (f":{int(found[2])}" if found[2] else "")
    except ValueError as error:
        raise UsageError(f"invalid name {text!r} in {setting}", why=str(error)) from error


def _host(text: str) -> str:
    host = text.removesuffix(".")
    if host.startswith("[") or host.rpartition(".")[2].isdigit():
        address = ipaddress.ip_address(host.strip("[]"))
        if address.is_unspecified:
            raise ValueError("clients cannot connect to a wildcard address")
        return f"[{address}]" if address.version == 6 else str(address)
    if not host.isascii() or "*" in host:
        return normalize_domain(host)
    if len(host) > HOST_CHARACTERS_MAX or not all(map(_LABEL.fullmatch, host.split("."))):
        raise ValueError("it is not a host name or an IP address")
    return host
