"""Opens a secret link in the user's browser without putting it into a command line.

On Linux every user can read a process's arguments, and could use a sign-in link before the browser does. So the browser
gets the address of a short-lived local server, which redirects to the link only for a socket of the same user. A
private file would not do: browsers installed as a snap or a flatpak cannot read it.
"""

from __future__ import annotations

import os
import secrets
import socket
import sys
import threading
import time
import webbrowser
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from daemon.base.child_env import CREDENTIALS

WAIT_S = 30.0
POLL_S = 0.1


def has_browser() -> bool:
    """Return whether a browser that is started here would appear in front of the user."""
    if os.environ.get("SSH_CONNECTION") or os.environ.get("SSH_TTY"):
        return False
    return sys.platform != "linux" or any(os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))


def open_privately(url: str) -> bool:
    """Open the link, and return whether a browser took it."""
    os.environ.pop("TERM", None)  # with it, `webbrowser` falls back to text browsers, which run no JavaScript
    for name in CREDENTIALS:
        os.unsetenv(name)  # the browser must not inherit it; this command still finds it in os.environ
    if sys.platform != "linux":  # macOS and Windows do not show the link to other users
        return webbrowser.open(url)
    with Redirect(url) as server:
        failed = threading.Event()

        def start_browser() -> None:
            if not webbrowser.open(server.url):  # some commands return only when the browser exits
                failed.set()

        threading.Thread(target=start_browser, daemon=True).start()
        deadline = time.monotonic() + WAIT_S
        while not server.delivered.is_set() and not failed.is_set() and time.monotonic() < deadline:
            server.handle_request()
        return server.delivered.is_set()


class Redirect(ThreadingHTTPServer):
    """A loopback HTTP server that redirects the user's browser to a secret link, and refuses other non-root users."""

    timeout = POLL_S

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.target = target
        self.path = f"/{secrets.token_hex(16)}"  # web pages run as this user too, but cannot guess it
        self.url = f"http://127.0.0.1:{self.server_port}{self.path}"
        self.delivered = threading.Event()

    def server_bind(self) -> None:
        """Bind without the base class's reverse DNS lookup."""
        self.socket.bind(self.server_address)
        self.server_port = self.socket.getsockname()[1]


class _Handler(BaseHTTPRequestHandler):
    server: Redirect
    timeout = 5.0

    def do_GET(self) -> None:
        if self.path != self.server.path or _owner(self.client_address, self.server.server_port) not in (
            0,
            os.getuid(),
        ):
            self.send_error(403, "This link is for the user who ran `freecloud dashboard`")
            return
        self.send_response(303)
        self.send_header("Location", self.server.target)
        self.send_header("Cache-Control", "no-store")
        self.send_header("Content-Length", "0")
        self.end_headers()
        self.server.delivered.set()

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 (the base class's name)
        """Keep requests off the terminal."""


def _owner(client: tuple[str, int], server_port: int) -> int | None:
    """Return the id of the user whose socket is connected to the server, from the kernel's table."""
    ends = [_table_address(*client), _table_address("127.0.0.1", server_port), "01"]  # 01: established
    with Path("/proc/net/tcp").open() as table:
        # A socket that was closed is listed as root's, and has no inode.
        return next((int(row[7]) for row in map(str.split, table) if row[1:4] == ends and row[9] != "0"), None)


def _table_address(host: str, port: int) -> str:
    return f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{port:04X}"
