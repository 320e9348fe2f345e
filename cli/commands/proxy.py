"""`freecloud proxy`: open a port on this machine that leads to an app."""

from __future__ import annotations

import argparse
import errno
import re
import socket
import threading
import time
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of, common
from daemon.client import Client
from mesh.errors import FailedError, FreecloudError, UsageError
from mesh.http.remote_urls import is_local_host

if TYPE_CHECKING:
    from cli.documents import Proxy

CONNECTIONS_MAX = 100
"""Each connection takes two descriptors, and macOS allows a process 256 by default."""

ACCEPT_WAIT_S = 0.5
"""Windows delivers Ctrl-C only between calls of accept()."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    about(parser, "app", "app", help="app name (see `freecloud apps list`)")
    parser.add_argument(
        "ports",
        nargs="?",
        metavar="[LOCAL:]PORT",
        help="the app's port (default: its `port`), and the port to open here (default: the same; 0: any free one)",
    )
    parser.add_argument("--bind", default="127.0.0.1", metavar="HOST", help="address to listen on (default: 127.0.0.1)")
    common(parser, run, "freecloud proxy valkey 16379:6379")


def run(options: argparse.Namespace) -> int:
    from cli.commands.proxy_connection import ProxyConnection

    local, wanted = parse_ports(options.ports)
    host = options.bind.removeprefix("[").removesuffix("]")
    if not host:
        raise UsageError("--bind is empty", hint="give an address of this machine, or omit the flag")
    client = client_of(options, tell_age=False)
    trial = ProxyConnection(client, options.app, wanted, check=True)
    trial.close()
    with _listen(host, local, trial.port) as listener:
        bound, port = listener.getsockname()[:2]
        address = f"[{bound}]:{port}" if ":" in bound else f"{bound}:{port}"
        if bound in ("0.0.0.0", "::") or not is_local_host(bound):  # noqa: S104 - the user's choice
            output.warn(f"anyone who can reach {address} reaches {options.app}, without a token")
        if options.json:
            document: Proxy = {"app": options.app, "port": trial.port, "address": address}
            output.result(document)
        else:
            output.line(f"forwarding {address} to port {trial.port} of {options.app}; press Ctrl-C to stop")
        _serve(listener, client, options.app, trial.port)
    return 0


def parse_ports(text: str | None) -> tuple[int | None, int | None]:
    """Read `PORT`, `LOCAL:PORT` or `LOCAL:` as the local port and the app's. None stands for the default."""
    if text is None:
        return None, None
    found = re.fullmatch(r"(?:([0-9]{1,5}):)?([0-9]{1,5})?", text)
    local, port = (None if each is None else int(each) for each in found.groups()) if found else (None, None)
    if (local, port) == (None, None) or port == 0 or max(local or 0, port or 0) > 65535:
        raise UsageError(f"invalid port {text!r}", hint="give PORT or LOCAL:PORT, from 1 to 65535, as in 16379:6379")
    return local, port


def _listen(host: str, local: int | None, app_port: int) -> socket.socket:
    """Open the local port. If the default one is privileged, as 80 is, take any free one."""
    port = app_port if local is None else local
    try:
        return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    except PermissionError as error:
        if local is None:
            return _listen(host, 0, app_port)
        raise FailedError(f"cannot listen on port {port}", why="permission denied", hint="use 1024 or above") from error
    except (OSError, TypeError) as error:  # TypeError: the host name cannot be encoded
        if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            hint = f"choose another local port with LOCAL:{app_port}, or any free one with 0:{app_port}"
            raise FailedError(f"port {port} on {host} is already in use", hint=hint, code="port.taken") from error
        why = str(getattr(error, "strerror", None) or error).partition(" (while")[0].lower()
        raise UsageError(f"cannot listen on {host}", why=why, hint="give --bind an address of this machine") from error


def _serve(listener: socket.socket, client: Client, app: str, port: int) -> None:
    """Forward connections until interrupted. A failure ends only its own connection."""
    from cli.commands.proxy_connection import ProxyConnection, reset

    places = threading.Semaphore(CONNECTIONS_MAX)

    def forward(local: socket.socket) -> None:
        try:
            ProxyConnection(client, app, port).relay(local)
        except FreecloudError as error:
            output.warn(f"closed a connection: {error}")
            reset(local)
        finally:
            local.close()
            places.release()

    listener.settimeout(ACCEPT_WAIT_S)
    while True:
        try:
            local, _ = listener.accept()
        except TimeoutError, ConnectionError:
            continue
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            output.warn("cannot accept a connection: too many open files")
            time.sleep(ACCEPT_WAIT_S)
            continue
        if places.acquire(blocking=False):
            threading.Thread(target=forward, args=(local,), daemon=True).start()
        else:
            output.warn(f"refused a connection: the limit is {CONNECTIONS_MAX} at once")
            local.close()
