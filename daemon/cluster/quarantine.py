"""Moves damaged Raft state to lost+found so that the node can resync, or stops if the operator has to decide.

Nothing is truncated or deleted. To bound lost+found, the node refuses to start when too much is already there.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from consensus.log.disk import disk_failure
from daemon.cluster.fencing import RaftStatePath, move_aside
from daemon.cluster.membership import has_trusted_peers, load_mesh_file
from daemon.config.home import Home
from mesh.errors import DamagedError
from mesh.security.identity import RESTORE, load_identity

RAFT_STATE_DAMAGED = frozenset({"damaged.log", "damaged.snapshot", "damaged.boot"})

SUFFIX = ".damaged"
"""The name suffix of the directories in lost+found that hold damaged Raft state."""

KEPT_MAX = 32
"""The most damaged Raft states kept in lost+found, whatever their size. More than that suggests a failing disk."""


def quarantine(home: Home, passphrase: bytes, error: DamagedError, stamp: str) -> str:
    """Move damaged Raft state to lost+found and return a notice for the user. The next boot has an empty log.

    Raises:
        DamagedError: The state was left in place; the hint says why, and what to do.
        DiskError, NoSpace: The move failed.
    """
    if not has_trusted_peers(home):
        hint = f"there is no other node to resync from; restore {home.root} from a backup, or choose another --home"
        raise _with_hint(error, hint) from error
    _check_own_key(home, passphrase)
    try:
        if obstacle := _obstacle(home):
            raise _with_hint(error, f"no file was changed: {obstacle}, then start the node again") from error
        moved = move_aside(home, stamp + SUFFIX)
    except OSError as failure:
        raise disk_failure(failure, "move the damaged Raft state to", str(home.lost_and_found)) from error
    found = f"{error.what} ({error.why})" if error.why else error.what
    return (
        f"{found}: this node's Raft state was moved to {moved}; the node cannot vote until it has resynced from the "
        "other nodes"
    )


def quarantined_states(home: Home) -> list[Path]:
    """List the directories of damaged Raft state in lost+found, oldest first."""
    return sorted(home.lost_and_found.glob(f"*{SUFFIX}"))


def _with_hint(error: DamagedError, hint: str) -> DamagedError:
    return DamagedError(error.what, why=error.why, hint=hint, code=error.stable_code)


def _check_own_key(home: Home, passphrase: bytes) -> None:
    """Raise DamagedError if the key in the state directory belongs to another node.

    With the wrong key, intact Raft state looks damaged, and this node would resync under the other node's identity.
    """
    known = load_mesh_file(home)
    node_id = load_identity(home.identity, passphrase).node_id
    if known is None or not any(one.node_id == node_id and one.name == known.name for one in known.members):
        raise DamagedError(f"the key in {home.identity} belongs to another node", hint=RESTORE, code="damaged.key")


def _obstacle(home: Home) -> str:
    """Return why the Raft state cannot move to lost+found and how to fix that, or "" if it can.

    lost+found may hold `KEPT_MAX` damaged states, and must not grow larger than the space that remains free.
    """
    kept = len(quarantined_states(home))
    if kept >= KEPT_MAX:
        return f"{home.lost_and_found} already holds {kept} damaged Raft states; check the disk and delete them"
    state_bytes = sum(_size_bytes(home.root / part.value) for part in RaftStatePath)
    left_free = shutil.disk_usage(home.root).free - state_bytes  # after resyncing a state of the same size
    if _size_bytes(home.lost_and_found) + state_bytes > left_free:
        return (
            "there is not enough space to keep the damaged state and resync; free some space or empty "
            f"{home.lost_and_found}"
        )
    return ""


def _size_bytes(path: Path) -> int:
    return sum(one.stat().st_size for one in (path, *path.rglob("*")) if one.is_file())
