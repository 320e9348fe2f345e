"""Runs `daemon.apps.git.child`, which detects and packs a checkout as `freecloud deploy` does with a local folder."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import asdict, field
from typing import TYPE_CHECKING, Any

import trio

from daemon.apps.source.missing_content import EMPTY_SUBMODULE
from daemon.base.children import spawn
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, FailedError, FreecloudError, UsageError

if TYPE_CHECKING:
    from daemon.apps.git.fetching import Checkout
    from daemon.apps.git.source import GitSource

PROGRAM = (sys.executable, "-P", "-m", "daemon.apps.git.child")
NAME = "the process that packs the repository"
PREPARE_S = 900.0
NOTES_MAX = 200
REASONS_MAX = 3


@dataclass(frozen=True, slots=True)
class Prepared:
    """A checkout's manifest, and its source as a bundle on this node."""

    manifest: str
    unedited: str | None
    bundle: str | None  # None for a container that needs no files
    author: str
    subject: str
    notes: list[str] = field(default_factory=list)  # what `freecloud deploy` would have printed
    identity: dict[str, Any] | None = None  # the field of that name in a deploy


async def prepare(
    core: NodeCore, checkout: Checkout, source: GitSource, name: str, secrets: Mapping[str, str]
) -> Prepared:
    """Find or detect the manifest, and store the source.

    Args:
        name: The app's name; "" leaves it to the manifest or the repository's name.
        secrets: Values to store as the app's own pending secrets.
    """
    job = {"socket": str(core.home.socket.absolute()), "checkout": str(checkout.work.absolute()), "name": name}
    notes: list[str] = []

    def note(message: Mapping[str, str]) -> None:
        if len(notes) < NOTES_MAX:
            notes.append(message["progress"])

    with trio.move_on_after(PREPARE_S):
        try:
            async with spawn(PROGRAM, NAME) as child:
                await child.send({**job, **asdict(source), "secrets": secrets})
                return Prepared(**(await child.follow(note))["result"], notes=notes)
        except FreecloudError as error:
            if error.stable_code == EMPTY_SUBMODULE and checkout.unfetched:
                why = "; ".join(checkout.unfetched[:REASONS_MAX])
                raise UsageError(error.what, why=why, hint=error.hint, code=EMPTY_SUBMODULE) from error
            if error.stable_code != "keeper.crashed":  # the child shares the keeper's report of a bug
                raise
            raise FailedError(error.what, why=error.why, hint=error.hint) from error
    raise DeadlineError(f"{NAME} was stopped", why=f"it took over {PREPARE_S:g} s")
