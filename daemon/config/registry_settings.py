"""A node's settings for image registries. They are saved and cleared like its other network settings."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from daemon.config.remembered import OFF
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.images.reference import parse_host

REGISTRY_SETTINGS = ("local_registries", "insecure_registries", "registry_ca", "docker_hub_mirror")
REGISTRIES_MAX = 16


@dataclass(frozen=True, slots=True)
class RegistrySettings:
    """Each registry is a normalised `HOST[:PORT]`."""

    local: tuple[str, ...] = ()  # on this machine, which the network guard would deny
    insecure: tuple[str, ...] = ()  # may use plain HTTP, or a certificate that is not verified
    ca: Path | None = None  # PEM certificates that are trusted besides the system's
    hub_mirror: str = ""  # HOST[:PORT][/PATH], which is asked instead of Docker Hub


def load_registry_settings(home: Path, values: Mapping[str, object]) -> RegistrySettings:
    """Read the settings from their merged values. A relative path from `freecloud.toml` starts at `home`.

    Raises:
        UsageError: A value is invalid.
    """
    given = {name: values[name] for name in REGISTRY_SETTINGS if values.get(name, "") not in ("", OFF, False)}
    insecure, mirror = _hosts("insecure_registries", given), ""
    if url := str(given.get("docker_hub_mirror", "")):
        found = re.fullmatch(r"(https?://)?([^/@]+)((?:/[a-z0-9][a-z0-9._-]*){0,8})/?", url)
        if found is None:
            hint = "give a URL without a password, such as https://mirror.example.com; `registry login` stores one"
            raise UsageError("invalid docker_hub_mirror setting", hint=hint)
        host = _host("docker_hub_mirror", found[2])
        mirror, insecure = host + found[3], (*insecure, host) if found[1] == "http://" else insecure
    ca = home / Path(str(given["registry_ca"])).expanduser() if "registry_ca" in given else None
    return RegistrySettings(_hosts("local_registries", given), tuple(dict.fromkeys(insecure)), ca, mirror)


def _hosts(setting: str, given: Mapping[str, object]) -> tuple[str, ...]:
    value = given.get(setting, ())
    items = value if isinstance(value, list | tuple) else str(value).split(",")
    hosts = tuple(dict.fromkeys(_host(setting, text) for item in items if (text := str(item).strip())))
    if len(hosts) > REGISTRIES_MAX:
        raise UsageError(f"{setting} has {len(hosts)} registries", why=f"the limit is {REGISTRIES_MAX}")
    return hosts


def _host(setting: str, text: str) -> str:
    try:
        return parse_host(text)
    except ValueError as error:
        shown = text.rpartition("@")[2][:80]
        raise UsageError(f"invalid registry {shown!r} in {setting}", why=str(error), hint="use HOST[:PORT]") from None
