"""The API clients of a command for which the user has selected a remembered mesh."""

from __future__ import annotations

import http.client
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.credentials import token_from_environment
from cli.meshes import store
from cli.meshes.client import MeshClient
from daemon.client import Client, is_change
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.client import _Closing


def selected_client(name: str, on_stale: Callable[[float], None], unlock_s: float, *, checks_level: bool) -> Client:
    """Return a client that names the mesh before the command's first question or change."""
    mesh = store.load(name)
    output.set_announcement(f"acting on mesh {mesh.name} ({mesh.url})")
    token = token_from_environment() or store.session_token(mesh, unlock_s)
    return MeshClient(mesh, token, on_stale=on_stale, on_change=output.announce, checks_level=checks_level)


class Overridden(Client):
    """The client of a target that takes precedence over `--mesh`. It only reads, because the user named two targets."""

    def __init__(
        self,
        name: str,
        cause: str,
        socket_path: Path,
        node: str | None,
        token: str | None,
        on_stale: Callable[[float], None],
        *,
        checks_level: bool,
    ) -> None:
        super().__init__(socket_path, node=node, token=token, on_stale=on_stale, checks_level=checks_level)
        self._conflict = f"{cause} takes precedence over --mesh {name}"
        output.warn(self._conflict)

    def _request(
        self, method: str, path: str, payload: Any, headers: dict[str, str], timeout: float | None
    ) -> tuple[_Closing, http.client.HTTPResponse]:
        if is_change(method, headers):
            raise UsageError("nothing was changed", why=self._conflict, hint="give only one of them")
        return super()._request(method, path, payload, headers, timeout)
