"""Reads and changes the records of followed branches in the cluster state."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from consensus.ledger.ledger_entries import RemoveSecret
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ReleaseState
from daemon.apps.git import following
from daemon.apps.git.following import Follow
from daemon.apps.git.service import FOLLOW
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.secrets.records import change_secret, read_secret
from mesh.errors import FreecloudError, MissingError
from scheduler.manifest.manifest import decode_manifest


def read_follow(core: NodeCore, app: str) -> Follow | None:
    """Decrypt this node's copy of an app's record. Raises as `read_secret` does."""
    content = read_secret(core.ledger, core.keys, FOLLOW + app)
    return None if content is None else following.decode(content)


async def put_follow(core: NodeCore, app: str, make: Callable[[Follow | None], Follow | None]) -> Follow | None:
    """Create or replace an app's record, and return it. If `make` returns None or no change, store nothing."""

    def change(content: bytes | None) -> bytes | None:
        made = make(None if content is None else following.decode(content))
        return None if made is None or following.encode(made) == content else following.encode(made)

    await change_secret(core.ledger, core.keys, FOLLOW + app, change, deadline=change_deadline(core))
    return read_follow(core, app)


async def change_follow(core: NodeCore, app: str, change: Callable[[Follow], Follow]) -> Follow:
    """Change an app's record, and return it. Raises MissingError if the app follows no branch."""
    if (follow := await put_follow(core, app, lambda found: found and change(found))) is None:
        raise not_following(app)
    return follow


async def remove_follow(core: NodeCore, app: str) -> bool:
    """Delete an app's record. Return whether it had one."""
    deadline = change_deadline(core)
    with suppress(MissingError):
        committed = await core.ledger.propose(RemoveSecret(FOLLOW + app), deadline=deadline)
        await core.ledger.wait_index(committed.index, deadline=deadline)
        return True
    return False


def not_following(app: str) -> MissingError:
    return MissingError(f"app {app} follows no branch", hint="start with `freecloud deploy URL --follow`")


def mesh_id_of(core: NodeCore) -> str:
    return "" if core.ledger.state.mesh is None else core.ledger.state.mesh.mesh_id


def newest_release(state: LedgerState, app: str) -> int:
    return max((number for name, number in state.releases if name == app), default=0)


def release_of(state: LedgerState, app: str, commit: str) -> int:
    """Return the app's first stored release that has exactly this commit's files, or 0."""
    origins = {key[1]: decode_manifest(each.manifest).origin for key, each in state.releases.items() if key[0] == app}
    return min((number for number, each in origins.items() if each.commit == commit and not each.is_dirty), default=0)


def current_problem(core: NodeCore, app: str) -> str:
    """Describe why a followed app does not run its branch's newest commit, or return ""."""
    try:
        follow = read_follow(core, app)
    except FreecloudError as error:
        return f"cannot check the repository of {app}: {error}"
    if follow is None or following.why_paused(follow, mesh_id_of(core)):
        return ""
    known = core.ledger.state.apps[app]
    return following.problem_of(follow, app, known.current if known.state is ReleaseState.STABLE else 0)
