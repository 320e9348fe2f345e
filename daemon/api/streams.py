"""Limits concurrent streamed responses per API token or shared object, because each buffers messages or chunks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

from daemon.web.auth import OWNER, Principal
from mesh.errors import ExhaustedError


class Streams:
    """Limits how many streamed responses, such as followed logs, each API token may have open at once.

    The node's owner, on the unix socket, is exempt, so that the daemon can always be stopped.

    Args:
        token_max: The limit for each token, and for each object that is downloaded through share links.
    """

    def __init__(self, token_max: int) -> None:
        self._token_max = token_max
        self._open: Counter[str] = Counter()

    def place(self, principal: Principal) -> AbstractContextManager[None]:
        """Hold a place while an answer is streamed; raises ExhaustedError when there is none."""
        if principal is OWNER:
            return nullcontext()
        what = f"too many open streams for {principal.name}"
        return self._place(principal.token_id, what, "close some, or use another token")

    def place_of_link(self, path: str) -> AbstractContextManager[None]:
        """The same for a large download, which whoever has the link can begin and never read."""
        return self._place(
            path, "too many simultaneous downloads of this object", "try again in a moment, or through another node"
        )

    @contextmanager
    def _place(self, whose: str, what: str, hint: str) -> Iterator[None]:
        if self._open[whose] >= self._token_max:
            why = f"limits.streams_per_token is {self._token_max}"
            raise ExhaustedError(what, why=why, hint=hint, code="limit.streams")
        self._open[whose] += 1
        try:
            yield
        finally:
            self._open[whose] -= 1
            if not self._open[whose]:
                del self._open[whose]
