"""The file that marks a takeover as unfinished, so that it can be continued after an interruption or a restart."""

from __future__ import annotations

import json
from dataclasses import asdict

from consensus.ledger.features.postgres_records import Server
from consensus.ledger.ledger_state import LedgerState
from daemon.config.home import Home, sync_folder, write_atomically
from mesh.dataclass import dataclass
from mesh.errors import DamagedError
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class TakeoverMark:
    node: NodeId  # whose work this node takes over
    epoch: int  # of the cluster state before the takeover
    postgres_member: str  # that node's copy of PostgreSQL, or ""

    def holds(self, server: Server) -> bool:
        """Check whether the server must stay as it is. A failover would rewind or delete the other node's copy."""
        return any(each.id == self.postgres_member for each in server.members)


def read_mark(home: Home) -> TakeoverMark | None:
    try:
        return TakeoverMark(**json.loads(home.takeover.read_bytes()))
    except FileNotFoundError:
        return None
    except (ValueError, TypeError) as error:
        hint = "delete it, and see `freecloud status`"
        raise DamagedError(f"cannot read {home.takeover}", why=str(error), hint=hint) from error


def active_mark(home: Home, state: LedgerState) -> TakeoverMark | None:
    """Return the mark, unless its node has been removed, which ends the takeover."""
    mark = read_mark(home)
    return mark if mark is not None and mark.node in state.active_members() else None


def write_mark(home: Home, mark: TakeoverMark) -> None:
    write_atomically(home.takeover, json.dumps(asdict(mark)).encode())


def remove_mark(home: Home) -> None:
    home.takeover.unlink(missing_ok=True)
    sync_folder(home.root)
