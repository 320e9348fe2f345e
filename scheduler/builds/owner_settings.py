"""The node owner's package index, proxy and certificate settings, translated for a build's sandbox. Blocks.

pip's configuration files become PIP_* variables, and npm's become one file. A file that a setting names is copied, a
directory is shared read-only, and a path that the build could not read is left out.
"""

from __future__ import annotations

import configparser
import ipaddress
import itertools
import os
import re
import socket
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from mesh.text_files import decode_text
from scheduler.builds.programs import NodeInstallation, can_share, user_home
from scheduler.runtimes.sandbox import SandboxLevel

FILE_BYTES_MAX = 4 << 20
INDEX_PAGES_SAMPLED = 20
INCLUDE_DEPTH_MAX = 4

PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY")
CERTIFICATES = (
    "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO",
)  # fmt: skip
OTHER_INDEXES = (
    "COREPACK_NPM_REGISTRY", "YARN_REGISTRY", "YARN_NPM_REGISTRY_SERVER", "UV_INDEX_URL", "UV_DEFAULT_INDEX", "GOPROXY",
)  # fmt: skip
NOT_URLS = ("direct", "off", "false", "null")
PIP_LISTS = ("PIP_FIND_LINKS", "PIP_EXTRA_INDEX_URL", "PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT")
PIP_PATHS = ("PIP_INDEX_URL", "PIP_CERT", "PIP_CLIENT_CERT")
NPM_PUBLIC_TOKEN = "npm_"  # how the tokens of npm's public registry begin
NPM_PATHS = ("cafile", "certfile", "keyfile", "nodedir")

# These choose where packages and output go, which is the build's business.
PIP_IGNORED = (
    "BREAK_SYSTEM_PACKAGES", "CACHE_DIR", "CONFIG_FILE", "DRY_RUN", "EDITABLE", "ISOLATED", "KEYRING_PROVIDER", "LOG",
    "LOG_FILE", "NO_CACHE_DIR", "PREFIX", "PROGRESS_BAR", "PYTHON", "QUIET", "REPORT", "REQUIREMENT", "REQUIRE_VENV",
    "REQUIRE_VIRTUALENV", "ROOT", "SRC", "TARGET", "USER",
)  # fmt: skip
NPM_IGNORED = (
    "cache", "cache-dir", "color", "dev", "dry-run", "global", "global-prefix", "globalconfig", "include",
    "init-module", "local-prefix", "location", "loglevel", "logs-dir", "node-gyp", "omit", "only",
    "package-lock-only", "prefix", "production", "progress", "python", "script-shell", "store-dir", "tmp",
    "user-agent", "userconfig",
)  # fmt: skip


@dataclass(slots=True)
class OwnerSettings:
    """The host's pip, npm, proxy and certificate settings, translated for use inside one app build's sandbox.

    Args:
        folder: Receives copies of files. The caller makes it readable for the build.
        home: The node's state directory.
    """

    folder: Path
    rung: SandboxLevel
    home: Path
    environment: dict[str, str] = field(default_factory=dict)
    npm: dict[str, str] = field(default_factory=dict)  # npm's settings, from its files and variables
    readable: list[Path] = field(default_factory=list)
    local_ports: set[int] = field(default_factory=set)
    credentials: list[str] = field(default_factory=list)  # to hide in the log
    notes: list[str] = field(default_factory=list)

    def load(self, environment: Mapping[str, str], node: NodeInstallation) -> None:
        """Read the settings from the daemon's environment and from the configuration files of pip and npm."""
        pip = self._pip_files(environment)
        for name, value in environment.items():
            if name.startswith("PIP_"):
                pip[name] = value
            elif name.upper().startswith("NPM_CONFIG_"):
                key = name[len("NPM_CONFIG_") :].lower().replace("_", "-")
                self.npm[key] = self._npm_value(key, value)
                self._set(name, self.npm[key])
            elif name.upper() in PROXIES or name in OTHER_INDEXES:
                self._set(name, self._url(value))
            elif name.upper() == "NO_PROXY":
                self._set(name, value)
            elif name in CERTIFICATES:
                self._set(name, os.pathsep.join(filter(None, (self._path(name, one) for one in value.split(":")))))
        for name, value in pip.items():
            if name.removeprefix("PIP_") not in PIP_IGNORED:
                self._set(name, self._pip_value(name, value))
        from_files = self._without_other_logins(self._npm_files(environment, node), environment)
        self.npm = {key: value.strip("\"'") for key, value in (from_files | self.npm).items()}
        lines = [f"{key}={value}\n" for key, value in from_files.items() if value]
        self.environment["NPM_CONFIG_USERCONFIG"] = self._write("npmrc", "".join(lines).encode())
        self.environment["NPM_CONFIG_GLOBALCONFIG"] = self._write("npmrc-global", b"")
        self.environment["PIP_CONFIG_FILE"] = os.devnull

    def _set(self, name: str, value: str) -> None:
        if value:
            self.environment[name] = value

    def _pip_files(self, environment: Mapping[str, str]) -> dict[str, str]:
        """Merge pip's files in pip's own order: the system's, the user's, and PIP_CONFIG_FILE."""
        named = environment.get("PIP_CONFIG_FILE", "")
        if named == os.devnull:
            return {}
        system = (environment.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")
        files = [*(Path(folder, "pip", "pip.conf") for folder in system), Path("/etc/pip.conf")]
        if named and os.access(named, os.F_OK):
            files.append(Path(named))
        else:
            user = Path(environment.get("XDG_CONFIG_HOME") or user_home() / ".config")
            files += [user_home() / ".pip" / "pip.conf", user / "pip" / "pip.conf"]
        sections: dict[str, dict[str, str]] = {"global": {}, "install": {}}
        for path in files:
            parser = configparser.RawConfigParser(strict=False)
            try:
                parser.read_string(self._text(path))
            except configparser.Error:
                self.notes.append(f"ignoring {path} on this node: it is not a valid pip configuration file")
                continue
            for section in sections.keys() & parser.sections():
                for key, value in parser.items(section):
                    sections[section]["PIP_" + key.lstrip("-").upper().replace("-", "_")] = value
        return sections["global"] | sections["install"]

    def _pip_value(self, name: str, value: str) -> str:
        if name not in (*PIP_LISTS, *PIP_PATHS):
            return self._url(value) if name == "PIP_PROXY" else value
        kept = []
        for one in value.split() if name in PIP_LISTS else [value]:
            if one.startswith(("http://", "https://")):
                kept.append(self._url(one))
            elif path := self._path(name, unquote(urlsplit(one).path) if one.startswith("file:") else one):
                kept.append(Path(path).as_uri() if "INDEX" in name or (name in PIP_LISTS and " " in path) else path)
        return " ".join(kept)

    def _npm_files(self, environment: Mapping[str, str], node: NodeInstallation) -> dict[str, str]:
        named = {name.upper(): value for name, value in environment.items()}
        prefixes = [Path("/"), Path("/usr"), Path("/usr/local"), *(path.parent.parent for path in node.readable[:1])]
        files = [prefix / "etc" / "npmrc" for prefix in prefixes]
        if named.get("NPM_CONFIG_GLOBALCONFIG"):
            files = [Path(named["NPM_CONFIG_GLOBALCONFIG"])]
        merged = {}
        for path in (*files, Path(named.get("NPM_CONFIG_USERCONFIG") or user_home() / ".npmrc")):
            for line in self._text(path).splitlines():
                expanded = re.sub(r"\$\{(\w+)\??\}", lambda found: environment.get(found[1], ""), line)
                key, equals, value = (part.strip() for part in expanded.partition("="))
                if key and not key.startswith(("#", ";")):
                    merged[key] = value if equals else "true"
        return {key: self._npm_value(key, value) for key, value in merged.items()}

    def _without_other_logins(self, settings: dict[str, str], environment: Mapping[str, str]) -> dict[str, str]:
        """Leave out the logins of registries that the node does not install from.

        `npm login` stores a token that can publish the owner's packages, and any dependency's script could read it.
        """
        named = {key: url for key, url in (settings | self.npm).items() if key.endswith("registry")}
        named |= {name: environment[name] for name in OTHER_INDEXES if name in environment}
        public = {_npm_host(key) for key, value in settings.items() if value.strip("\"'").startswith(NPM_PUBLIC_TOKEN)}
        used = set()
        for key, url in named.items():
            host = _npm_host(url)
            if host not in public or key.startswith("@"):  # only a scope's packages can be private there
                used.add(host)
        unused = {_npm_host(key) for key in settings if key.startswith("//")} - used
        for host in sorted(unused):
            self.notes.append(
                f"not using this node's npm login for {host}; "
                f"for private packages, add `@SCOPE:registry=https://{host}/` to the node's .npmrc"
            )
        return {key: value for key, value in settings.items() if _npm_host(key) not in unused}

    def _npm_value(self, key: str, value: str) -> str:
        option, bare = key.rpartition(":")[2].removesuffix("[]"), value.strip("\"'")
        if option in NPM_IGNORED:
            return ""
        if option in NPM_PATHS:
            return self._path(option, bare)
        if option.startswith(("_", "-")):  # _auth, _authToken, _password
            self.credentials.append(bare)
        elif option.endswith(("registry", "proxy")) and option not in ("noproxy", "no-proxy"):
            self._url(bare)
        return value

    def _url(self, value: str) -> str:
        """Note the URL's password, and its port if it names this machine."""
        for one in re.split(r"[,|]", value):
            with suppress(ValueError):  # the tool that uses a malformed URL reports it
                url = urlsplit(one if "://" in one else f"http://{one}")
                if secret := url.password or url.username:
                    self.credentials += [secret, unquote(secret)]
                if url.hostname and one not in NOT_URLS and is_this_machine(url.hostname, url.port):
                    self.local_ports.add(url.port or {"https": 443, "http": 80}.get(url.scheme, 1080))
        return value

    def _path(self, setting: str, value: str) -> str:
        """Return the path under which the build finds this file or directory, or "" if it cannot."""
        if not value:
            return ""
        try:
            path = Path(value).expanduser().resolve(strict=True)
            if path.is_file() and setting != "PIP_FIND_LINKS":
                content = self._constraints(path).encode() if "CONSTRAINT" in setting else _read(path)
                return self._write(f"{len(os.listdir(self.folder))}.{setting.lower()}", content)  # noqa: PTH208
            needed = {path, *_linked_folders(path)} if setting.startswith("PIP_") else {path}
            if all(can_share(one, self.rung, self.home) for one in needed):
                self.readable += sorted(needed)
                return str(path)
            why = "builds have no access to it"
        except (OSError, RuntimeError) as error:
            why = getattr(error, "strerror", None) or str(error)
        self.notes.append(f"ignoring {value} in this node's {setting}: {why}")
        return ""

    def _constraints(self, path: Path, depth: int = 0) -> str:
        """Read a constraints file, with the files that it includes in their place."""

        def included(found: re.Match[str]) -> str:
            if "://" in found[1]:
                return found[0]
            return self._constraints(path.parent / found[1], depth + 1) if depth < INCLUDE_DEPTH_MAX else ""

        return re.sub(r"(?m)^\s*(?:-[rc]|--requirement|--constraint)[ =]*(\S+).*$", included, self._text(path))

    def _text(self, path: Path) -> str:
        try:
            return decode_text(_read(path))
        except FileNotFoundError, NotADirectoryError:
            return ""
        except (OSError, ValueError) as error:
            self.notes.append(f"ignoring {path} on this node: {getattr(error, 'strerror', None) or error}")
            return ""

    def _write(self, name: str, content: bytes) -> str:
        (self.folder / name).write_bytes(content)
        return str(self.folder / name)


def _npm_host(text: str) -> str:
    """Return the host of a registry's URL or of a key such as `//HOST/:_authToken`, without its port."""
    authority = text.strip("\"'").partition("//")[2].partition("/")[0]
    return authority.rpartition("@")[2].partition(":")[0].lower()


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise OSError(f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
    return content


def _linked_folders(index: Path) -> Iterator[Path]:
    """Yield the directories beside a local index that its pages link to, such as ../../packages."""
    pages = [index] if index.suffix == ".html" else itertools.islice(index.glob("*/index.html"), INDEX_PAGES_SAMPLED)
    for page in pages:
        with page.open(errors="replace") as file:
            found = re.search(r"""href=["']([^"'#:]+)["'#]""", file.read(64 * 1024))
        target = (page.parent / unquote(found[1])).resolve() if found else index
        if target.exists() and target.is_relative_to(index.parent) and not target.is_relative_to(index):
            first, *rest = target.relative_to(index.parent).parts or (".",)
            yield index.parent / first if rest else index.parent


def is_this_machine(host: str, port: int | None) -> bool:
    """Return whether a host is this machine. A name is looked up only if it has a port or looks like the machine's."""
    # A public registry's name is not resolved: without a name server, that would delay every build.
    may_be_local = port is not None or host.partition(".")[0] in ("localhost", socket.gethostname().partition(".")[0])
    try:
        flags = 0 if may_be_local else socket.AI_NUMERICHOST
        addresses = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM, flags=flags)
    except OSError, UnicodeError:
        return False  # a proxy may still resolve it
    for family, kind, _, _, address in addresses:
        if ipaddress.ip_address(address[0]).is_loopback:
            return True
        with suppress(OSError), socket.socket(family, kind) as probe:
            probe.bind(address)  # succeeds only for an address of this machine
            return True
    return False
