"""Runs skopeo against one registry, with the node owner's settings and only that registry's login.

The tool sees none of the machine's own registry configuration or credentials. The login reaches it in a
variable, and is written only to a file system in memory that no other process sees.
"""

from __future__ import annotations

import base64
import json
import os
import re
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import SplitResult, unquote, urlsplit

import trio

from daemon.apps.images.service import ImageService
from daemon.config.registry_settings import RegistrySettings
from daemon.secrets.registry_logins import Login
from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, FailedError, FreecloudError, RefusedError, UnavailableError
from scheduler.builds.owner_settings import PROXIES, is_this_machine
from scheduler.images.failures import UNAUTHORIZED, UNREACHABLE, explain_failure, last_words
from scheduler.images.reference import DOCKER_HUB
from scheduler.runtimes.runtime import ResourceLimits

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost

REQUEST_S = 120.0
LOGIN_S = 20.0
CERTIFICATES_BYTES_MAX = 4 << 20
LINES_KEPT = 20

IMAGE_BYTES_MAX = 10 << 30
"""Of an image as it is stored, and of an archive after decompression."""

LIMITS = ResourceLimits(cpu=2.0, memory_bytes=1 << 30, disk_bytes=4 * IMAGE_BYTES_MAX)

AUTH_FILE = "/run/auth.json"
WITH_AUTH_FILE = ("/bin/sh", "-c", f'printf %s "$REGISTRY_AUTH" >{AUTH_FILE} && unset REGISTRY_AUTH && exec "$@"', "sh")

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


@dataclass(frozen=True, slots=True)
class RegistryAccess:
    """The means to run skopeo against one registry."""

    tools: ContainerHost
    host: str
    has_login: bool
    is_insecure: bool
    certificates: Path
    environment: Mapping[str, str] = field(repr=False)
    local_ports: tuple[int, ...]
    hidden: tuple[str, ...] = field(repr=False)  # a registry's error message may quote these

    def flags(self, prefix: str = "") -> tuple[str, ...]:
        """Return skopeo's flags; `copy` needs the prefix `src-`."""
        return (
            f"--{prefix}authfile={AUTH_FILE}",
            f"--{prefix}cert-dir={self.certificates}",
            f"--{prefix}tls-verify={str(not self.is_insecure).lower()}",
        )

    async def run(
        self,
        what: str,
        *words: str,
        limit_s: float = REQUEST_S,
        writable: Sequence[Path] = (),
        mounts: bool = False,
        on_output: Callable[[bytes], None] | None = None,
    ) -> None:
        """Run skopeo. If it fails, raise an error that begins with `what` and names the cause."""
        lines: deque[str] = deque(maxlen=LINES_KEPT)
        try:
            ended = await self.tools.run_tool(
                (*WITH_AUTH_FILE, *self.tools.skopeo(*words)),
                network=True,
                mounts=mounts,
                readable=(self.certificates,),
                writable=tuple(writable),
                environment=self.environment,
                local_ports=self.local_ports,
                limits=LIMITS,
                on_line=lines.append,
                on_output=on_output,
                deadline=trio.current_time() + limit_s,
            )
        except DeadlineError as error:
            why = f"the request to {self.host} timed out after {limit_s:g} s"
            raise UnavailableError(what, why=why, code=UNREACHABLE) from error
        if ended.status:
            raise await self._explain(what, last_words(lines) if ended.signal is None else f"skopeo: {ended}")

    async def _explain(self, what: str, words: str) -> FreecloudError:
        # The guard refused a name that only the name server shows to be this machine's.
        if "connection refused" in words and not self.local_ports and await _is_local(self.host):
            return _not_allowed(what, self.host)
        return explain_failure(what, words, self.host, has_login=self.has_login, hidden=self.hidden)


@asynccontextmanager
async def registry_access(
    images: ImageService, host: str, login: Login | None, what: str
) -> AsyncIterator[RegistryAccess]:
    """Prepare the requests to `host`. An error begins with `what`.

    Raises:
        RefusedError: The registry is on this machine, and the node's owner has not allowed it.
    """
    settings, tools = images.core.config.network.registries, await images.host()
    ports = await _local_ports(settings, host, what)
    proxies, proxy_ports = await trio.to_thread.run_sync(proxy_settings, abandon_on_cancel=True)
    auths, hidden = {}, _proxy_passwords(proxies)
    if login is not None:
        auths[host] = {"auth": base64.b64encode(f"{login.username}:{login.password}".encode()).decode()}
        hidden += [auths[host]["auth"], login.password]
    async with tools.scratch() as folder:
        await trio.to_thread.run_sync(_write_certificates, folder, settings, what)
        await tools.give(folder)
        environment = {**proxies, "REGISTRY_AUTH": json.dumps({"auths": auths})}
        is_insecure, ports = host in settings.insecure, tuple({*ports, *proxy_ports})
        yield RegistryAccess(tools, host, bool(login), is_insecure, folder, environment, ports, tuple(hidden))


async def check_login(images: ImageService, host: str, login: Login) -> str:
    """Ask a registry whether it accepts a login. Return a warning if this node would never use it.

    Raises:
        FreecloudError: It does not, or it cannot be asked.
    """
    if host == DOCKER_HUB and (mirror := images.core.config.network.registries.hub_mirror.partition("/")[0]):
        return f"the login was not checked, because the node asks {mirror} instead, which needs a login of its own"
    what = f"cannot log in to {host}"
    async with registry_access(images, host, login, what) as access:
        with suppress(FreecloudError):
            # Without a user name, `login` tries the file's. It hides why that fails, so a second request tells.
            await access.run(what, "login", *access.flags(), host, limit_s=LOGIN_S)
            return ""
        try:
            await access.run(what, "inspect", "--raw", *access.flags(), f"docker://{host}/login/check", limit_s=LOGIN_S)
        except FreecloudError as error:
            if error.stable_code not in (UNAUTHORIZED, "image.not-found"):
                raise
    raise RefusedError(what, why="it rejected the user name or the password", code=UNAUTHORIZED)


def proxy_settings() -> tuple[dict[str, str], tuple[int, ...]]:
    """Return the daemon's proxy variables, and the ports of those proxies that are on this machine. Blocks."""
    variables = {name: value for name, value in os.environ.items() if name.upper() in (*PROXIES, "NO_PROXY") and value}
    ports = {
        url.port or {"https": 443, "http": 80}.get(url.scheme, 1080)
        for url in _proxy_urls(variables)
        if url.hostname and is_this_machine(url.hostname, url.port)
    }
    upper = {name.upper(): value for name, value in variables.items()}
    if "ALL_PROXY" in upper:  # Go's programs do not read it
        variables |= {name: upper["ALL_PROXY"] for name in ("HTTP_PROXY", "HTTPS_PROXY") if name not in upper}
    return variables, tuple(sorted(ports))


def _proxy_urls(variables: Mapping[str, str]) -> Iterator[SplitResult]:
    for name, value in variables.items():
        with suppress(ValueError):  # the tool reports a malformed URL
            url = urlsplit(value if "://" in value else f"http://{value}")
            if name.upper() in PROXIES and url.port != 0:
                yield url


def _proxy_passwords(variables: Mapping[str, str]) -> list[str]:
    return [text for url in _proxy_urls(variables) if url.password for text in (url.password, unquote(url.password))]


async def _local_ports(settings: RegistrySettings, host: str, what: str) -> tuple[int, ...]:
    """Return the ports of this machine that a request to `host` may use. Its token service may have one of its own."""
    name, _, port = host.partition(":")
    allowed = (*settings.local, *filter(None, [settings.hub_mirror.partition("/")[0]]))
    ports = {int(number) for each in allowed if await _is_local(each) for number in _ports_of(each)}
    if host in allowed:
        return tuple(ports)
    if await trio.to_thread.run_sync(is_this_machine, name, int(port) if port else None, abandon_on_cancel=True):
        if int(port or 443) not in ports:
            raise _not_allowed(what, host)
        return tuple(ports)
    return ()


def _ports_of(host: str) -> tuple[str, ...]:
    return (host.partition(":")[2],) if ":" in host else ("443", "80")


async def _is_local(host: str) -> bool:
    return await trio.to_thread.run_sync(is_this_machine, host.partition(":")[0], 443, abandon_on_cancel=True)


def _not_allowed(what: str, host: str) -> RefusedError:
    hint = f"its owner can allow that by restarting the node with `--local-registries {host}`"
    return RefusedError(what, why=f"{host} is on the node's own machine", hint=hint, code="registry.local")


def _write_certificates(folder: Path, settings: RegistrySettings, what: str) -> None:
    """Write the authorities that are trusted besides the system's. Blocks."""
    if bundle := os.environ.get("SSL_CERT_FILE"):
        with suppress(OSError):  # as OpenSSL does
            (folder / "system.crt").write_bytes(_read_certificates(Path(bundle)))
    if settings.ca is not None:
        try:
            content = _read_certificates(settings.ca)
        except OSError as error:
            why = f"cannot read the node's registry_ca {settings.ca}: {error.strerror or error}"
            raise FailedError(what, why=why, code="registry.tls") from error
        (folder / "owner.crt").write_bytes(content)


def _read_certificates(path: Path) -> bytes:
    """Return only the certificates of a PEM file, which may also hold a private key."""
    with path.open("rb") as file:
        found = _CERTIFICATE.findall(file.read(CERTIFICATES_BYTES_MAX))
    if not found:
        raise OSError("it contains no PEM certificate")
    return b"\n".join(found) + b"\n"
