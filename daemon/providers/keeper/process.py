"""Starts the child process that opens the vault and calls providers."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from daemon.base.children import Child, Message, spawn
from daemon.cluster.core import NodeCore
from mesh.errors import FreecloudError, RefusedError

PROGRAM = (sys.executable, "-P", "-m", "daemon.providers.keeper.child")


@asynccontextmanager
async def start_child(core: NodeCore, job: Message, *, as_keeper: bool) -> AsyncIterator[Child]:
    """Start a child for a job, and kill it at the end. It gets this node's own key, or else the vault key."""
    async with spawn(PROGRAM, "the process that calls the provider", code="keeper.crashed") as child:
        await child.send({**job, **_key(core, as_keeper), "socket": str(core.home.socket.absolute())})
        yield child


def locked() -> FreecloudError:
    hint = "unlock it in the dashboard, or with `freecloud vault unlock`"
    return RefusedError("the vault is locked on this node", hint=hint, code="vault.locked")


def _key(core: NodeCore, as_keeper: bool) -> Message:
    if as_keeper:
        return {"node_key": core.identity.seed.hex()}
    if (key := core.vault_key.get()) is None:
        raise locked()
    return {"vault_key": key.hex()}
