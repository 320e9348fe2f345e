"""The part of the cluster state that applies autoscaling decisions and keeps the latest ones of each app."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from consensus.ledger.apply_apps import REPLICAS_MAX
from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused, usage
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.versioned import Codec, Limits

PART = "autoscale"
AUTOSCALE_LEVEL = 18
CHANGES_KEPT = 20
REASON_CHARACTERS_MAX = 200

AUTOSCALE = Codec(Limits(total_bytes_max=1 << 26))


@AUTOSCALE.message("autoscale.set")
@dataclass(frozen=True, slots=True)
class Autoscale:
    """The Raft entry that sets an app's replica count, unless its release or count changed since the decision.

    Any trusted node may propose it.
    """

    app: str
    expected_release: int
    expected_replicas: int
    replicas: int
    reason: str


@dataclass(frozen=True, slots=True)
class ScaleChange:
    time_ms: int
    before: int
    after: int
    reason: str


@AUTOSCALE.message("autoscale.snapshot")
@dataclass(frozen=True, slots=True)
class AutoscaleSnapshot:
    changes: tuple[tuple[str, tuple[ScaleChange, ...]], ...] = ()  # by app


def for_autoscale(change: Autoscale) -> ForPart:
    """Wrap an autoscaling decision in an entry for the cluster state's Raft log."""
    return ForPart(PART, AUTOSCALE.encode(change))


class AutoscaleState:
    """The sub-state-machine for autoscaling decisions; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._changes: dict[str, tuple[ScaleChange, ...]] = {}
        self.on_event: Callable[[Context, str, str], None] = lambda context, kind, text: None

    def changes(self, app: str) -> tuple[ScaleChange, ...]:
        """Return the autoscaler's latest changes to an app's replica count, oldest first."""
        return self._changes.get(app, ())

    def remove_app(self, app: str) -> None:
        self._changes.pop(app, None)

    def run(self, payload: bytes, context: Context) -> Result:
        facts = self._facts()
        if facts.founded.feature_level < AUTOSCALE_LEVEL:
            return refused("upgrade-needed", "this mesh cannot autoscale apps yet", hint="upgrade all nodes")
        try:
            entry = AUTOSCALE.decode(payload, Autoscale)
        except ProtocolError as error:
            return refused("unreadable", "invalid autoscaling entry", str(error))
        app = facts.apps.get(entry.app)
        if app is None:
            return missing(f"no app {entry.app}")
        if (app.current, app.replicas) != (entry.expected_release, entry.expected_replicas):
            return conflict(f"cannot scale {app.name}", f"it now has release {app.current} and {app.replicas} replicas")
        if not 0 <= entry.replicas <= REPLICAS_MAX or entry.replicas == app.replicas:
            return usage(f"cannot scale {app.name} from {app.replicas} to {entry.replicas} replicas")
        change = ScaleChange(context.time_ms, app.replicas, entry.replicas, entry.reason[:REASON_CHARACTERS_MAX])
        facts.apps[app.name] = replace(app, replicas=change.after)
        self._changes[app.name] = (*self.changes(app.name), change)[-CHANGES_KEPT:]
        counts = f"from {change.before} to {change.after} replica{'s' * (change.after != 1)}"
        self.on_event(context, "app.autoscaled", f"scaled {app.name} {counts}: {change.reason}")
        return done()

    def snapshot(self, at: int) -> bytes:
        return AUTOSCALE.encode(AutoscaleSnapshot(tuple(sorted(self._changes.items())))) if self._changes else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        self._changes = dict(_read(payload).changes)


def _read(payload: bytes) -> AutoscaleSnapshot:
    try:
        return AUTOSCALE.decode(payload, AutoscaleSnapshot) if payload else AutoscaleSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the autoscaling history", why=str(error)) from error
