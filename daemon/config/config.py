"""Loads a node's configuration from flags, environment variables, `freecloud.toml` and defaults, in that precedence.

The result is one frozen `Config`, validated once. The rest of the daemon takes its settings from it.
"""

from __future__ import annotations

import ipaddress
import os
import re
import socket
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from daemon.config.api_settings import API_SETTINGS, ApiSettings, load_api_settings
from daemon.config.domain_settings import DOMAIN_SETTINGS, DomainSettings, load_domain_settings
from daemon.config.limits import NodeLimits, limits_of
from daemon.config.network_settings import NETWORK_SETTINGS, NetworkSettings, load_network_settings
from mesh import file_checks
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.security.key_file import PASSPHRASE_BYTES_MAX
from mesh.security.validation import check_labels, check_name, check_text, is_host, labels_of
from mesh.text_files import decode_text, parse_nested
from mesh.transports.address import is_url, parse_address

DEFAULT_ADDRESS = {
    "mesh": "127.0.0.1:6700",
    "http": "127.0.0.1:6780",
    "ingress": "127.0.0.1:6781",
    "sql": "127.0.0.1:6754",
    "s3": "127.0.0.1:6790",
}
"""The documented default addresses, all on loopback."""

PEERS_MAX = 64

PRIVATE_NETWORKS = tuple(
    ipaddress.ip_network(each)
    for each in ("127.0.0.0/8", "::1", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
)
"""Loopback, RFC 1918, the shared range of carriers and VPNs (RFC 6598), and RFC 4193."""

SHARED_NETWORK = ipaddress.ip_network("100.64.0.0/10")

SANDBOXES = ("auto", "bubblewrap", "uid", "landlock", "none")

WAIT_VARIABLE = "FREECLOUD_WAIT_FOR_ADDRESS"
"""Makes the daemon wait for an address that this machine does not have yet."""

CREDENTIAL = "freecloud-passphrase"
"""Of systemd: LoadCredentialEncrypted=freecloud-passphrase:FILE, which a TPM may hold."""

SETTINGS = (
    "name",
    "zone",
    "provider",
    "listen",
    "advertise",
    "peers",
    "http",
    "ingress",
    "sql",
    "s3",
    "sandbox",
    "unsandboxed",
    "part_time",
    "labels",
    "data_dir",
    *DOMAIN_SETTINGS,
    *API_SETTINGS,
    *NETWORK_SETTINGS,
)

LIMITS = "limits"
"""A table of the file alone: nobody sets a limit in passing."""

_UNQUOTED_SIZE = re.compile(r"^[ \t]*[\w.]+[ \t]*=[ \t]*[0-9.]+ ?[kmgt]i?b?\b", re.IGNORECASE | re.MULTILINE)


@dataclass(frozen=True, slots=True)
class InsideSetting:
    """The value of `inside`, which `daemon.config.inside_addresses` applies."""

    named: tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...] = ()
    has_private: bool = False
    has_router: bool = False
    excluded: tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...] = ()  # these beat every other entry

    def __bool__(self) -> bool:
        return bool(self.named) or self.has_private or self.has_router

    def covers(self, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
        """Check whether an address is in a named or a private range, whatever the machine's routes are."""
        networks = (*self.named, *PRIVATE_NETWORKS) if self.has_private else self.named
        return any(address in network for network in networks)


@dataclass(frozen=True, slots=True)
class Config:
    """A node's validated configuration.

    A listening address that was not given is None. That listener tries its previous or default port, and falls back to
    the next free one.
    """

    home: Path
    name: str
    data_dir: Path | None = None  # where the data is to be; `Home.data_directory` says where it is
    zone: str = ""
    provider: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    listen: str | None = None
    advertise: str | None = None
    peers: tuple[str, ...] = ()  # where a node without state asks to join; the first may create the mesh
    http: str | None = None
    ingress: str | None = None
    sql: str | None = None
    s3: str | None = None
    sandbox: str = "auto"
    unsandboxed: bool = False
    part_time: bool = False  # used only to join; afterwards the cluster state has the role
    trusted_proxies: tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...] = ()
    inside: InsideSetting | None = None  # None if it is not set
    domains: DomainSettings = field(default_factory=DomainSettings)
    api: ApiSettings = field(default_factory=ApiSettings)
    network: NetworkSettings = field(default_factory=NetworkSettings)
    limits: NodeLimits = field(default_factory=NodeLimits)
    hosted: bool = False  # started from FREECLOUD_IDENTITY and FREECLOUD_MEMBERS
    is_scratch: bool = False  # runs beside the real node to verify a backup, and must leave its cgroups alone
    visitor_header: str = ""  # of a hosted node: the header in which its provider's edge names the visitor
    standalone: str = field(default="", repr=False)  # a hosted node's FREECLOUD_STANDALONE
    ready_descriptor: int | None = None
    join_token: str = field(default="", repr=False)
    join_key: bytes = field(default=b"", repr=False)  # derived from the join secret
    passphrase: bytes = field(default=b"", repr=False)  # of the key file
    raw_passphrase: bytes = field(default=b"", repr=False)  # with the file's byte order mark and carriage return


def default_home(environment: Mapping[str, str]) -> Path:
    """$FREECLOUD_HOME, or freecloud/ in the platform's user data folder."""
    named = environment.get("FREECLOUD_HOME")
    if named:
        return Path(named).expanduser()
    data = environment.get("XDG_DATA_HOME") or "~/.local/share"
    return Path(data).expanduser() / "freecloud"


def load_config(flags: Mapping[str, object], environment: Mapping[str, str]) -> Config:
    """The one configuration of this process.

    Args:
        flags: What was given on the command line, by the names of `SETTINGS` and "home"; absent or None if not given.
        environment: FREECLOUD_NAME, FREECLOUD_LISTEN, … stand for the flags.

    Raises:
        UsageError: A value that cannot be meant; it names the setting and where it came from.
    """
    home = flags.get("home")
    root = Path(str(home)).expanduser() if home else default_home(environment)
    root = Path(os.path.abspath(root))  # noqa: PTH100 (Path.resolve would follow links, the owner's own names stay)
    toml = _read_toml(root / "freecloud.toml")

    def setting(name: str) -> object:
        if flags.get(name) is not None:
            return flags[name]
        if f"FREECLOUD_{name.upper()}" in environment:
            return environment[f"FREECLOUD_{name.upper()}"]
        return toml.get(name)

    passphrase, raw_passphrase = _passphrases(environment)
    network = load_network_settings(root, flags, environment, toml)
    config = Config(
        home=root,
        name=check_name(str(setting("name") or _host_name())),
        data_dir=_data_dir(setting("data_dir")),
        zone=check_text("zone", str(setting("zone") or "")),
        provider=check_text("provider", str(setting("provider") or "")),
        labels=_labels(setting("labels")),
        listen=_address("listen", setting("listen")),
        advertise=_address("advertise", setting("advertise")),
        peers=_peers(setting("peers")),
        http=_address("http", setting("http")),
        ingress=_address("ingress", setting("ingress")),
        sql=_address("sql", setting("sql")),
        s3=_address("s3", setting("s3")),
        sandbox=_one_of("sandbox", setting("sandbox"), SANDBOXES),
        unsandboxed=_truth("unsandboxed", setting("unsandboxed")),
        part_time=_truth("part_time", setting("part_time")),
        trusted_proxies=_networks("trusted_proxies", network.trusted_proxies),
        inside=None if network.inside is None else parse_inside(network.inside),
        domains=load_domain_settings(root, flags, environment, toml, _address),
        api=load_api_settings(root, flags, environment, toml),
        network=network,
        limits=limits_of(toml.get(LIMITS)),
        ready_descriptor=_number(flags.get("ready_descriptor")),
        join_token=str(flags.get("join_token") or ""),
        join_key=bytes.fromhex(str(flags.get("join_key") or "")),
        passphrase=passphrase,
        raw_passphrase=raw_passphrase,
    )
    return _check_reachable(config)


def _data_dir(value: object) -> Path | None:
    if value in (None, ""):
        return None
    if not isinstance(value, str) or not value.isprintable() or not os.path.isabs(os.path.expanduser(value)):  # noqa: PTH111, PTH117
        raise UsageError(f"data_dir must be an absolute path, not {value!r}")
    return Path(value).expanduser()


def _check_reachable(config: Config) -> Config:
    """Every address of a machine is no address of it: others would be told to dial themselves."""
    if config.listen is not None and config.advertise is None and is_unspecified(config.listen):
        raise UsageError(
            f"--listen {config.listen} is a wildcard address, which other nodes cannot connect to",
            hint="add --advertise HOST:PORT with the address that they should use",
        )
    return config


def is_unspecified(address: str) -> bool:
    try:
        return ipaddress.ip_address(split_address(address)[0]).is_unspecified
    except ValueError:
        return False  # a name


def split_address(address: str) -> tuple[str, int]:
    """Return the host and port of `HOST:PORT`, `[IPV6]:PORT` or a gateway's URL."""
    if is_url(address):
        parsed = parse_address(address)
        return parsed.host, parsed.port
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def is_loopback(address: str) -> bool:
    host = split_address(address)[0]
    return host in ("localhost", "::1") or host.startswith("127.")


def _read_toml(path: Path) -> dict[str, object]:
    try:
        content = decode_text(path.read_bytes())
    except FileNotFoundError:
        return {}
    except NotADirectoryError as error:
        raise UsageError(
            f"cannot use {path.parent} as the state directory",
            why="it is not a directory",
            hint="choose another --home",
        ) from error
    except OSError as error:
        raise UsageError(f"cannot read {path}", why=error.strerror or "", hint="choose another --home") from error
    except ValueError as error:
        raise UsageError(f"cannot read {path} as text", why=str(error)) from error
    import tomllib  # most nodes have no such file

    try:
        values: dict[str, object] = parse_nested(tomllib.loads, re.sub(r"\r\n?", "\n", content))
    except ValueError as error:
        hint = 'put sizes in quotes, as in memory_mib = "512MB"' if _UNQUOTED_SIZE.search(content) else ""
        raise UsageError(f"{path} is not valid TOML", why=str(error), hint=hint) from error
    unknown = sorted(set(values) - {*SETTINGS, LIMITS})
    if unknown:
        raise UsageError(
            f"unknown setting {unknown[0]!r} in {path}", hint=f"valid settings: {', '.join((*SETTINGS, LIMITS))}"
        )
    return values


def _passphrases(environment: Mapping[str, str]) -> tuple[bytes, bytes]:
    """Read the passphrase from FREECLOUD_PASSPHRASE_FILE or systemd's credential; never from argv or a variable.

    Returns:
        The passphrase in UTF-8 without a byte order mark or a final line ending, and the same as the file spells it.
    """
    named = environment.get("FREECLOUD_PASSPHRASE_FILE")
    folder = environment.get("CREDENTIALS_DIRECTORY")
    path = Path(named) if named else Path(folder or "/nowhere") / CREDENTIAL
    try:
        if not named and (not folder or not file_checks.exists(path)):
            return b"", b""
        with path.open("rb") as file:
            content = file.read(PASSPHRASE_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(f"cannot read the passphrase in {path}", why=error.strerror or "") from error
    raw = content.removesuffix(b"\n")
    try:
        passphrase = re.sub(r"\r?\n\Z", "", decode_text(content)).encode()
    except ValueError:
        passphrase = raw  # a file of random bytes is a valid passphrase
    if not passphrase or len(raw) > PASSPHRASE_BYTES_MAX:
        raise UsageError(f"invalid passphrase in {path}", why=f"it must be 1 to {PASSPHRASE_BYTES_MAX} bytes long")
    return passphrase, raw


def _host_name() -> str:
    name = re.sub(r"[^a-z0-9-]+", "-", socket.gethostname().split(".")[0].lower()).strip("-")
    return name[:40].strip("-") or "node"


def _labels(value: object) -> tuple[tuple[str, str], ...]:
    if isinstance(value, Mapping):
        pairs = {str(key): str(text) for key, text in value.items()}
        check_labels(pairs.items())
    else:
        items = value if isinstance(value, list | tuple) else str(value or "").split(",")
        pairs = labels_of(str(item) for item in items if item)
    return tuple(sorted(pairs.items()))


def parse_inside(value: object) -> InsideSetting:
    """Read the `inside` setting: `none`, or addresses, ranges, `not:ADDRESS` and the words `private` and `router`."""
    items = [str(item).strip() for item in (value if isinstance(value, list | tuple) else str(value).split(","))]
    if items == ["none"]:
        return InsideSetting()
    exceptions = [item for item in items if item.startswith("not:") and item != "not:"]
    named = _networks("inside", [item for item in items if item not in ("private", "router", *exceptions)])
    excluded = _networks("inside", [item.removeprefix("not:") for item in exceptions])
    setting = InsideSetting(named, has_private="private" in items, has_router="router" in items, excluded=excluded)
    if excluded and not setting:
        hint = f"write `--inside private,{','.join(exceptions)}`"
        raise UsageError("invalid value of inside", why="it has only exceptions, so nobody would be inside", hint=hint)
    return setting


def _networks(setting: str, value: object) -> tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...]:
    """Read addresses and CIDR ranges, given as a list or separated by commas."""
    items = value if isinstance(value, list | tuple) else str(value or "").split(",")
    networks = []
    for text in filter(None, (str(item).strip() for item in items)):
        try:
            network = ipaddress.ip_network(text, strict=False)
        except ValueError as error:
            raise UsageError(
                f"invalid address {text!r} in {setting}",
                hint="give IP addresses or ranges, such as 127.0.0.1 or 10.0.0.0/8",
            ) from error
        if (mapped := getattr(network.network_address, "ipv4_mapped", None)) is not None:
            network = ipaddress.ip_network((mapped, network.prefixlen - 96))  # clients are compared in this form
        networks.append(network)
    return tuple(networks)


def _address(setting: str, value: object) -> str | None:
    if value in (None, ""):
        return None
    text = str(value)
    host, separator, port = text.rpartition(":")
    if not separator and text.isascii() and text.isdigit():
        return f"127.0.0.1:{_port(setting, text)}"
    if not separator or not is_host(host):
        raise UsageError(f"--{setting} must be HOST:PORT, not {text!r}")
    checked = _port(setting, port)
    if setting == "advertise" and checked == 0:
        raise UsageError("--advertise cannot use port 0", hint="give the port that other nodes connect to")
    return f"{host}:{checked}"


def _peers(value: object) -> tuple[str, ...]:
    """Read addresses, given as a list or separated by commas. A host without a port has the default mesh port."""
    items = value if isinstance(value, list | tuple) else str(value or "").split(",")
    hosts = [text for item in items if (text := str(item).strip().lower())]
    if len(hosts) > PEERS_MAX:
        raise UsageError(f"--peers has {len(hosts)} addresses", why=f"the limit is {PEERS_MAX}")
    port = split_address(DEFAULT_ADDRESS["mesh"])[1]
    addresses = (host if ":" in host.rpartition("]")[2] else f"{host}:{port}" for host in hosts)
    return tuple(dict.fromkeys(str(_address("peers", address)) for address in addresses))


def _port(setting: str, text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 8) or not 0 <= int(text) <= 65535:
        raise UsageError(f"invalid port {text!r} in --{setting}", why="a port is a number from 0 to 65535")
    return int(text)


def _one_of(setting: str, value: object, known: tuple[str, ...]) -> str:
    text = str(value or known[0])
    if text not in known:
        raise UsageError(f"{setting} cannot be {text!r}", hint=f"use one of: {', '.join(known)}")
    return text


def _truth(name: str, value: object) -> bool:
    if isinstance(value, bool) or value is None:
        return bool(value)
    if str(value).lower() in ("1", "true", "yes", "on"):
        return True
    if str(value).lower() in ("", "0", "false", "no", "off"):
        return False
    raise UsageError(f"{name} must be true or false, not {value!r}")


def _number(value: object) -> int | None:
    return None if value is None else int(str(value))
