"""The API client of a remembered mesh. It stays with one node until that fails, by the same rules as the SDKs."""

from __future__ import annotations

import http.client
import ssl
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.meshes import store
from cli.meshes.addresses import with_nodes
from cli.meshes.connections import Trust
from cli.meshes.store import Endpoint, Mesh
from daemon.client import READS, RETRY_PAUSE_S, UNPERFORMED, Client, is_change
from mesh.errors import FreecloudError, OutcomeUnknown, RefusedError, UnreachableError

if TYPE_CHECKING:
    from daemon.client import _Closing

RETRY_S = 15.0
"""A request is repeated for this long while nodes refuse it as unavailable, as they do during an election."""

LEARN_EVERY_S = 600.0


class MeshClient(Client):
    """Sends each request to the first endpoint of a mesh that works.

    Args:
        token: The session's, or one that the environment gives.
        certificate: A node's certificate that the user has confirmed.
        signs_in: The token only serves to recognize the nodes, and is not sent.
        learns: Whether to list the nodes before the first request, if that is due.
        on_change: Called before a request that may change something.
    """

    def __init__(
        self,
        mesh: Mesh,
        token: str | None,
        *,
        certificate: bytes = b"",
        signs_in: bool = False,
        learns: bool = True,
        on_stale: Callable[[float], None] = lambda seconds: None,
        on_change: Callable[[], None] = lambda: None,
        checks_level: bool = False,
    ) -> None:
        sent = None if signs_in else token
        super().__init__(Path(), node=mesh.url, token=sent, on_stale=on_stale, checks_level=checks_level)
        self._mesh, self._trust, self._on_change = mesh, Trust(token, certificate, signs_in=signs_in), on_change
        self._is_due = learns and not 0 <= time.time() - mesh.learned_at < LEARN_EVERY_S

    def learn_nodes(self) -> None:
        """Remember the addresses of the trusted nodes. An account for one app may not list them."""
        mesh, self._is_due = self._mesh, False
        try:
            nodes = self.get("/v1/nodes")["nodes"]
        except RefusedError as error:
            if error.stable_code != "scope":
                raise
        else:
            mesh.endpoints = with_nodes(mesh.url, mesh.endpoints, nodes)
        mesh.learned_at = time.time()
        self._remember()

    def _exchange(
        self, method: str, path: str, payload: Any, headers: dict[str, str], timeout: float | None
    ) -> tuple[_Closing, http.client.HTTPResponse]:
        if self._is_due:
            self.learn_nodes()
        is_read, deadline = method in READS, time.monotonic() + RETRY_S
        if is_change(method, headers):
            self._on_change()
        while True:
            failures: dict[Endpoint, FreecloudError] = {}
            answers: list[FreecloudError] = []
            for endpoint in list(self._mesh.endpoints):
                attempt = _Attempt(self._trust, endpoint, self._token, self._note_stale, is_read=is_read)
                try:
                    opened = attempt._exchange(method, path, payload, headers, timeout)
                except FreecloudError as error:
                    if not attempt.may_move_on(error, is_repeatable=payload is None or isinstance(payload, bytes)):
                        if isinstance(error, OutcomeUnknown):
                            self._start_at(endpoint, skip=True)
                        raise self._explained(error) from error.__cause__
                    failures[endpoint] = error
                    answers += [error] if attempt.has_answer else []
                else:
                    self._start_at(endpoint, skip=attempt.was_stale)
                    return opened
            if not answers:
                why = "; ".join(f"{each.url}: {error.why or error.what}" for each, error in failures.items())
                hint = f"to sign in at another address, run `freecloud auth login --mesh URL --name {self._mesh.name}`"
                raise UnreachableError(f"cannot reach any node of mesh {self._mesh.name}", why=why, hint=hint)
            if time.monotonic() >= deadline:
                raise answers[0]
            time.sleep(RETRY_PAUSE_S)

    def _note_stale(self, seconds: float) -> None:
        self.was_stale = True
        self._on_stale(seconds)

    def _start_at(self, endpoint: Endpoint, *, skip: bool) -> None:
        """Send later requests, also those of later commands, first to this endpoint or to the one after it."""
        endpoints = self._mesh.endpoints
        if endpoint in endpoints and (first := (endpoints.index(endpoint) + skip) % len(endpoints)):
            self._mesh.endpoints = endpoints[first:] + endpoints[:first]
            self._remember()

    def _remember(self) -> None:
        try:
            store.update(self._mesh)
        except OSError as error:  # the request itself has worked
            output.warn(f"cannot save the addresses of mesh {self._mesh.name}: {error.strerror}")

    def _explained(self, error: FreecloudError) -> FreecloudError:
        if error.stable_code != "token" or self._token != self._mesh.token:
            return error
        hint = f"run `freecloud auth login --mesh {self._mesh.name}`"
        return RefusedError(f"the session at mesh {self._mesh.name} has ended", hint=hint, code="token")


class _Attempt(Client):
    """One try of a request at one endpoint, which notes how far the request got."""

    def __init__(
        self, trust: Trust, endpoint: Endpoint, token: str | None, on_stale: Callable[[float], None], *, is_read: bool
    ) -> None:
        super().__init__(Path(), node=endpoint.url, token=token, on_stale=on_stale)
        self._trust, self._endpoint, self._is_read = trust, endpoint, is_read
        self._was_sent = self.has_answer = False

    def may_move_on(self, error: FreecloudError, *, is_repeatable: bool) -> bool:
        """Check whether another node may be tried. A body that is streamed from a file can be sent only once."""
        if self._was_sent and not is_repeatable:
            return False
        return error.stable_code in UNPERFORMED or (
            self._is_read and error.stable_code in ("outcome-unknown", "deadline")
        )

    def _connection(self) -> http.client.HTTPConnection:
        try:
            connection = self._trust.connect(self._endpoint)
        except ssl.SSLCertVerificationError as error:
            raise UnreachableError(f"cannot trust {self._node}", why=error.verify_message) from error
        except (OSError, http.client.HTTPException) as error:
            raise self._unreachable(error) from error
        self._was_sent = True
        return connection

    def _unreachable(self, error: Exception) -> FreecloudError:
        failure = super()._unreachable(error)
        return self._lost(failure.why) if self._was_sent else failure

    def _refusal(self, response: http.client.HTTPResponse) -> FreecloudError:
        if response.status in (502, 503, 504) and "json" not in response.headers.get_content_type():
            return self._lost(f"a proxy returned HTTP {response.status}")
        error = super()._refusal(response)
        self.has_answer = error.stable_code != "unreachable" or response.status >= 500
        return error

    def _lost(self, why: str) -> FreecloudError:
        if self._is_read:
            return UnreachableError(f"cannot reach {self._node}", why=why)
        hint = "it may have taken effect; check before you repeat it"
        return OutcomeUnknown(f"{self._node} did not respond to the request", why=why, hint=hint)
