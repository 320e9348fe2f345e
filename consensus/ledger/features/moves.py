"""The cluster state for moves of apps from the built-in SQL engine to the managed PostgreSQL server.

One entry stops a move's apps. One more ends the move and starts them again: `FinishMove`, which also binds the new
database, or `FailMove`. Whichever is applied first refuses the other, so an app that has resumed writing to its old
tables is never switched to a copy that lacks those writes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from enum import Enum
from types import MappingProxyType

from consensus.ledger.features.postgres import PostgresState
from consensus.ledger.features.postgres_records import (
    LEVEL,
    POSTGRES,
    BeginDatabase,
    ChangeDatabase,
    DropDatabase,
    PutDatabase,
    for_postgres,
)
from consensus.ledger.features.runs import ReplaceRelease, RestoreRelease, Runs, SwitchApp, for_runs, run_change
from consensus.ledger.ledger_entries import Done, Entry, ForPart, PutRelease, Refused, RemoveApp, Result, SetApp
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused
from consensus.ledger.records import ReleaseState
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "moves"
MOVES = Codec(Limits(total_bytes_max=1 << 22, items_max=4096))
REASON_CHARACTERS_MAX = 400

MOVING, ABORTED = "postgres.moving", "postgres.move-aborted"


class Phase(Enum):
    PREPARING = "preparing"  # the apps still run
    COPYING = "copying"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class Move:
    """A move in progress, or an app's last move if that failed. The new database has the app's name."""

    id: str
    app: str
    apps: tuple[str, ...]  # the app and those that share its database
    node: NodeId  # does the work
    renewed: int  # the index of the last entry from that node
    changed_ms: int  # when the phase began
    phase: Phase = Phase.PREPARING
    stopped: tuple[str, ...] = ()  # the apps that this move has stopped
    reason: str = ""  # why it failed


@MOVES.message("moves.begin")
@dataclass(frozen=True, slots=True)
class BeginMove:
    """Keeps the releases of these apps, and their new database, from being changed by anything but this move."""

    id: str
    app: str
    apps: tuple[str, ...]


@MOVES.message("moves.renew")
@dataclass(frozen=True, slots=True)
class RenewMove:
    id: str
    app: str
    stop: bool = False  # also stop the apps


@MOVES.message("moves.finish")
@dataclass(frozen=True, slots=True)
class FinishMove:
    id: str
    app: str


@MOVES.message("moves.fail")
@dataclass(frozen=True, slots=True)
class FailMove:
    id: str
    app: str
    reason: str  # "" leaves no record, and removes that of a move that has failed already


@MOVES.message("moves.state")
@dataclass(frozen=True, slots=True)
class MovesSnapshot:
    moves: tuple[Move, ...]


MoveChange = BeginMove | RenewMove | FinishMove | FailMove


def for_moves(change: MoveChange) -> ForPart:
    return ForPart(PART, MOVES.encode(change))


class MovesState:
    """The sub-state-machine for database moves; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts], runs: Runs, postgres: PostgresState) -> None:
        self._facts, self._runs, self._postgres = facts, runs, postgres
        self._moves: dict[str, Move] = {}
        self.by_app: Mapping[str, Move] = MappingProxyType(self._moves)

    def active(self) -> list[Move]:
        return [move for move in self._moves.values() if move.phase is not Phase.FAILED]

    def holding(self, app: str) -> Move | None:
        """Return the move in progress that includes an app."""
        return next((move for move in self.active() if app in move.apps), None)

    def is_stopped_by_user(self, app: str) -> bool:
        """Return whether an app is stopped, and will stay so when the moves in progress end."""
        return self._runs.is_stopped(app) and not any(app in move.stopped for move in self._moves.values())

    def check_app(self, app: str) -> Refused | None:
        """Return the refusal for a change of an app that a move in progress includes."""
        if (move := self.holding(app)) is None:
            return None
        hint = f"wait for the move, or end it with `freecloud db move {move.app} --cancel`"
        return refused(MOVING, f"cannot change {app}", f"the database of {move.app} is being moved", hint)

    def check_entry(self, entry: Entry) -> Refused | None:
        """Return the refusal if an entry of another sub-state-machine would interfere with a move."""
        try:
            is_postgres = isinstance(entry, ForPart) and entry.part == self._postgres.name
            change = POSTGRES.decode(entry.payload) if isinstance(entry, ForPart) and is_postgres else run_change(entry)
        except ProtocolError:  # its own sub-state-machine refuses it
            return None
        match change or entry:
            case PutRelease(release=release) | ReplaceRelease(release=release) | RestoreRelease(release=release):
                return self.check_app(release.app)
            case SetApp(expected_current=current, app=app) if app.current != current:
                return self.check_app(app.name)
            case RemoveApp(name=name) | SwitchApp(app=name):
                return self.check_app(name)
            case ChangeDatabase(name=name, app=owner) if owner:
                return self.check_app(owner) or self.check_app(name)
            case PutDatabase(database=database):
                return self.check_app(database.app)
            case DropDatabase(name=name) | BeginDatabase(name=name, is_drop=True) if name in self._moves:
                is_unfinished = name in self._postgres.unfinished
                return None if is_unfinished else self.check_app(name)
        return None

    def remove_app(self, app: str) -> None:
        self._moves.pop(app, None)

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < LEVEL:
            return refused("upgrade-needed", "this mesh cannot move databases yet", hint="upgrade all trusted nodes")
        try:
            change: object = MOVES.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about a database move cannot be read", str(error))
        if isinstance(change, BeginMove):
            return self._begin(change, context)
        if not isinstance(change, RenewMove | FinishMove | FailMove):
            return refused("unreadable", "this entry about a database move cannot be read")
        move = self._moves.get(change.app)
        if move is not None and move.id == change.id and isinstance(change, FailMove):
            return self._fail(move, change.reason, context)
        if move is None or move.id != change.id or move.phase is Phase.FAILED:
            why = move.reason if move is not None and move.id == change.id else "it has ended already"
            return refused(ABORTED, f"cannot continue the move of {change.app}", why)
        if isinstance(change, RenewMove):
            return self._renew(move, change.stop, context)
        return self._finish(move, context)

    def _begin(self, change: BeginMove, context: Context) -> Result:
        what, apps = f"cannot move {change.app}", tuple(dict.fromkeys((change.app, *change.apps)))
        if self._postgres.database_of(change.app) is not None:
            return conflict(what, "it uses PostgreSQL already")
        for name in apps:
            if (app := self._facts().apps.get(name)) is None:
                return missing(f"no app {name}")
            if refusal := self.check_app(name):
                return replace(refusal, what=what)
            is_rolling = app.state is ReleaseState.ROLLING and not self._runs.is_stopped(name)
            if is_rolling or self._runs.of(name).active("") is not None:
                return refused(MOVING, what, f"{name} is being deployed", "try again when the deploy has ended")
        self._moves[change.app] = Move(change.id, change.app, apps, context.proposer, context.index, context.time_ms)
        return done()

    def _renew(self, move: Move, stop: bool, context: Context) -> Result:
        if stop and move.phase is Phase.PREPARING:
            stopped = tuple(name for name in move.apps if not self._runs.is_stopped(name))
            move = replace(move, phase=Phase.COPYING, stopped=stopped, changed_ms=context.time_ms)
            self._runs.on_event(context, "postgres.move-began", f"copying the database of {move.app} to PostgreSQL")
            self._switch(move, context, stop=True)
        self._moves[move.app] = replace(move, renewed=context.index)
        return done()

    def _finish(self, move: Move, context: Context) -> Result:
        if move.phase is not Phase.COPYING:
            return conflict(f"cannot finish the move of {move.app}", "its apps were not stopped")
        result = self._postgres.run(for_postgres(ChangeDatabase(move.app, app=move.app)).payload, context)
        if isinstance(result, Done):
            del self._moves[move.app]
            self._runs.on_event(context, "postgres.moved", f"moved the database of {move.app} to PostgreSQL")
            self._switch(move, context, stop=False)
        return result

    def _fail(self, move: Move, reason: str, context: Context) -> Result:
        reason = reason[:REASON_CHARACTERS_MAX]
        if move.phase is not Phase.FAILED:
            text = f"{move.app} keeps its built-in database: {reason or 'the move was cancelled'}"
            self._runs.on_event(context, "postgres.move-failed", text)
            self._switch(move, context, stop=False)
            failed = replace(move, phase=Phase.FAILED, stopped=(), reason=reason, changed_ms=context.time_ms)
            self._moves[move.app] = failed
        if not reason:
            del self._moves[move.app]
        return done()

    def _switch(self, move: Move, context: Context, *, stop: bool) -> None:
        for name in move.stopped:
            self._runs.run(for_runs(SwitchApp(name, stop)).payload, context)

    def snapshot(self, at: int) -> bytes:
        moves = tuple(self._moves[name] for name in sorted(self._moves))
        return MOVES.encode(MovesSnapshot(moves)) if moves else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        moves = _read(payload)
        self._moves.clear()
        self._moves.update({move.app: move for move in moves})


def _read(payload: bytes) -> tuple[Move, ...]:
    try:
        return MOVES.decode(payload, MovesSnapshot).moves if payload else ()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the database moves", why=str(error)) from error
