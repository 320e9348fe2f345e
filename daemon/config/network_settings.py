"""A node's settings for other networks: public URL, visitors, WebRTC, LAN discovery, timing, mirrors and registries.

Like the node's addresses, a value given by flag or environment variable is saved for later starts. The value `off`
clears a saved setting.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from daemon.config.registry_settings import REGISTRY_SETTINGS, RegistrySettings, load_registry_settings
from daemon.config.remembered import OFF, given_values, read_remembered, to_remember, write_remembered
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.security.validation import check_address, is_host
from mesh.transports.address import parse_public_url

NETWORK_SETTINGS = (
    *("public_url", "trusted_proxies", "stun", "webrtc", "discovery", "timing", "package_mirror", "local_git_hosts"),
    *("expose", "expose_dns", "inside", "local_ports"),
    *REGISTRY_SETTINGS,
)
REMEMBERED = "network.json"

STUN_PORT = 3478
SWITCHES = {"webrtc": "auto", "discovery": "mdns"}
"""The settings that are either on, with this value, or `none`."""

NO_MIRROR = "none"
"""The value of `package_mirror` that turns downloads from conda-forge off."""

EXPOSURES = ("public", "all")

TIMING_NAMES = ("default", "patient")
"""The profiles of `consensus.timing`, which commands and untrusted nodes do not import."""


@dataclass(frozen=True, slots=True)
class NetworkSettings:
    public_url: str = ""  # http(s)://HOST[:PORT]; makes the node a gateway
    trusted_proxies: object = None  # as given; `Config.trusted_proxies` has them parsed
    expose: str = "public"  # one of `EXPOSURES`
    is_dns_open: bool = False  # `expose_dns` is "all": a published port 53 also answers outside clients
    inside: object = None  # as given; `Config.inside` has them parsed
    stun: str = ""  # HOST:PORT
    webrtc: bool = True
    mdns: bool = True
    timing: str = "default"
    package_mirror: str = field(default="", repr=False)  # a channel's URL, `NO_MIRROR`, or "" for conda-forge itself
    local_git_hosts: tuple[str, ...] = ()  # HOST:PORT of Git servers on this machine that deploys may fetch from
    local_ports: tuple[int, ...] = ()  # TCP and UDP ports of this machine that apps may use
    registries: RegistrySettings = field(default_factory=RegistrySettings)
    remembered: tuple[tuple[str, str], ...] = field(default=(), repr=False)


def load_network_settings(
    home: Path, flags: Mapping[str, object], environment: Mapping[str, str], toml: Mapping[str, object]
) -> NetworkSettings:
    """Read the settings: flags win over the environment, then `freecloud.toml`, then the remembered values.

    Raises:
        UsageError: A value is invalid.
    """
    given = given_values(NETWORK_SETTINGS, flags, environment, paths=("registry_ca",))
    stored = read_remembered(
        home / REMEMBERED, NETWORK_SETTINGS, f"{', '.join(NETWORK_SETTINGS[:-1])} and {NETWORK_SETTINGS[-1]}"
    )
    remembered = {name: value for name, value in stored.items() if name not in toml} | given
    remembered |= {name: "none" for name in SWITCHES if remembered.get(name) == OFF}  # `off` must not clear these
    values = {**toml, **remembered}
    url, stun = (
        str(values[name]) if values.get(name, "") not in ("", OFF, False) else "" for name in ("public_url", "stun")
    )
    return NetworkSettings(
        public_url=parse_public_url(url) if url else "",
        trusted_proxies=None if values.get("trusted_proxies") == OFF else values.get("trusted_proxies"),
        expose=check_expose(values.get("expose", "")),
        is_dns_open=_is_dns_open(values.get("expose_dns", "")),
        inside=None if values.get("inside") in ("", OFF) else values.get("inside"),
        stun=_stun(stun) if stun else "",
        webrtc=_is_on("webrtc", values.get("webrtc", "")),
        mdns=_is_on("discovery", values.get("discovery", "")),
        timing=_timing(values.get("timing", "")),
        package_mirror=_package_mirror(values.get("package_mirror", "")),
        local_git_hosts=_git_hosts(values.get("local_git_hosts", "")),
        local_ports=_local_ports(values.get("local_ports", "")),
        registries=load_registry_settings(home, values),
        remembered=to_remember(remembered),
    )


def remember_network_settings(home: Path, settings: NetworkSettings) -> None:
    write_remembered(home / REMEMBERED, settings.remembered)


def check_expose(value: object) -> str:
    if value not in ("", OFF, *EXPOSURES):
        raise UsageError(f"invalid expose setting {str(value)[:80]!r}", hint=f"use {' or '.join(EXPOSURES)}")
    return "all" if value == "all" else "public"


def _is_dns_open(value: object) -> bool:
    if value not in ("", OFF, "inside", "all"):
        raise UsageError(f"invalid expose_dns setting {str(value)[:80]!r}", hint="use inside or all")
    return value == "all"


def _is_on(name: str, value: object) -> bool:
    if value not in ("", True, SWITCHES[name], False, OFF, "none"):
        raise UsageError(f"invalid {name} setting {str(value)[:80]!r}", hint=f"use {SWITCHES[name]} or none")
    return value in ("", True, SWITCHES[name])


def _timing(value: object) -> str:
    if value in ("", OFF):
        return "default"
    if value not in TIMING_NAMES:
        raise UsageError(f"invalid timing setting {str(value)[:80]!r}", hint=f"use {' or '.join(TIMING_NAMES)}")
    return str(value)


def _package_mirror(value: object) -> str:
    if value in ("", OFF, NO_MIRROR, False):
        return "" if value in ("", OFF) else NO_MIRROR
    if not re.fullmatch(r"(https?://[^/\s]|file:///)[^\s?#]{0,1000}", str(value)):
        hint = "give the URL of a mirror of conda-forge, which has the folders linux-64 and noarch, or `none`"
        raise UsageError("invalid package_mirror setting", why="it is not an http, https or file URL", hint=hint)
    return str(value).rstrip("/") + "/"


def _git_hosts(value: object) -> tuple[str, ...]:
    if value in ("", OFF, False):
        return ()
    hosts = [str(item).strip().lower() for item in (value if isinstance(value, list) else str(value).split(","))]
    for host in hosts:
        if not re.fullmatch(r"([a-z0-9._-]{1,253}|\[[0-9a-f:.]{2,45}\]):[1-9][0-9]{0,4}", host):
            shown = host.rpartition("@")[2][:80]
            raise UsageError(f"invalid server {shown!r} in local_git_hosts", hint="use HOST:PORT, with the port")
    return tuple(hosts)


def _local_ports(value: object) -> tuple[int, ...]:
    if value in ("", OFF) or value is False:
        return ()
    ports = [str(item).strip() for item in (value if isinstance(value, list) else str(value).split(","))]
    for port in ports:
        if not re.fullmatch(r"[1-9][0-9]{0,4}", port) or int(port) > 65535:
            hint = "list ports from 1 to 65535, as in --local-ports 11434,5432"
            raise UsageError(f"invalid port {port[:80]!r} in local_ports", hint=hint)
    return tuple(sorted(set(map(int, ports))))


def _stun(text: str) -> str:
    server = text.strip().removeprefix("stun:")
    try:
        return f"{server}:{STUN_PORT}" if is_host(server) else check_address(server)
    except UsageError as error:
        raise UsageError(f"invalid STUN server {text[:80]!r}", why=error.why, hint="use HOST or HOST:PORT") from None
