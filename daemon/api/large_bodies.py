"""Limits how many large JSON request bodies are read at once for each API token, and paces them while more wait.

A JSON body is buffered until it is complete. Reading 200 at once would take 200 MB and delay all other requests in
every event-loop iteration. A waiting body stays in the kernel or at its sender. Each token has its own slots, so a
stalled client does not block other tokens.
"""

from __future__ import annotations

from weakref import WeakValueDictionary

import trio

from daemon.config.limits import NodeLimits
from daemon.web.auth import OWNER, Principal
from mesh.errors import ExhaustedError

SMALL_BYTES_MAX = 64 * 1024
"""So much comes with a head anyway, in one read."""

WAITING_A_PLACE = 32
"""Those that wait do not give way to a newcomer, so one token must not have all of a node's connections wait."""


class LargeBodies:
    """Limits how many large request bodies each API token may send at once, to bound the memory that buffers them.

    The node's owner, on the unix socket, is exempt.
    """

    def __init__(self, limits: NodeLimits) -> None:
        self.limits = limits
        self.paced = 0
        """How many pieces have waited for their turn."""
        self._places: WeakValueDictionary[str, trio.Semaphore] = WeakValueDictionary()  # of tokens that use some

    def reached(self) -> dict[str, int]:
        """For `limits_reached`."""
        return {"api_bodies_mib_a_second": self.paced}

    def places_of(self, principal: Principal) -> trio.Semaphore:
        """The same ones as long as somebody keeps them."""
        return self._places.setdefault(principal.token_id, trio.Semaphore(self.limits.api_bodies_per_token))


class BodySlot:
    """A context manager that counts one request against its API token's limit of concurrent large request bodies."""

    def __init__(self, bodies: LargeBodies, principal: Principal) -> None:
        self._bodies = bodies
        self._principal = principal
        self._places: trio.Semaphore | None = None  # of which it has one

    def __enter__(self) -> BodySlot:
        return self

    def __exit__(self, *_: object) -> None:
        if self._places is not None:
            self._places.release()

    async def make_room(self, size_bytes: int) -> None:
        """Wait until a body that has this size at least may be read on.

        Raises:
            ExhaustedError: Too many wait, or no place became free in the time that a body may pause.
        """
        if size_bytes <= SMALL_BYTES_MAX or self._places is not None or self._principal is OWNER:
            return
        limits, places = self._bodies.limits, self._bodies.places_of(self._principal)
        if places.statistics().tasks_waiting < WAITING_A_PLACE * limits.api_bodies_per_token:
            with trio.move_on_after(limits.http_body_idle_s):
                await places.acquire()
                self._places = places
                return
        raise ExhaustedError(
            f"too many large requests in progress for {self._principal.name}",
            why=f"limits.api_bodies_per_token is {limits.api_bodies_per_token}",
            hint="send fewer at a time, or use another token",
            code="limit.bodies",
        )

    async def pace(self, piece_bytes: int) -> None:
        """After a piece: take the time that it is worth, if others wait for this place."""
        if self._places is not None and self._places.statistics().tasks_waiting:
            limits = self._bodies.limits
            self._bodies.paced += 1
            await trio.sleep(piece_bytes * limits.api_bodies_per_token / (limits.api_bodies_mib_per_second << 20))
