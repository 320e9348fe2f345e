"""The cluster state for published ports: those of each release, and the rule that no two apps share one.

Manifests are opaque here, so a release that publishes ports is proposed inside a `WithPorts` entry, which names them.
An app holds the ports of its current release and, until that release is healthy, those of the one that a failed rollout
returns to. A stopped app holds none. Every entry that would give an app a port of another app is refused.
Ports are the keys of `mesh.port_keys`, so two apps may have one number for different protocols.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType

from consensus.ledger.features.runs import ReplaceRelease, RestoreRelease, SwitchApp, run_change
from consensus.ledger.ledger_entries import LEDGER, Done, Entry, ForPart, PutRelease, Refused, Result, SetApp
from consensus.ledger.ledger_facts import Context, Facts, refused, usage
from consensus.ledger.records import App, ReleaseState
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.port_keys import UDP, UDP_LEVEL, show_port
from mesh.versioned import Codec, Limits

PART = "ports"

PORTS_LEVEL = 24
"""The first feature level that supports published ports."""

PORTS_MAX = 256
"""The number of ports that all apps together may hold. Each one is a listening socket on every trusted node."""

PORTS = Codec(Limits(total_bytes_max=1 << 25, items_max=100_000))


@dataclass(frozen=True, slots=True)
class ReleasePorts:
    app: str
    release: int
    ports: tuple[int, ...]


@PORTS.message("ports.release")
@dataclass(frozen=True, slots=True)
class WithPorts:
    """The Raft entry that adds a release and records its published ports, or does neither."""

    entry: bytes  # an encoded `PutRelease`, or a `ForPart` with a `ReplaceRelease` or `RestoreRelease`
    ports: tuple[int, ...]


@PORTS.message("ports.snapshot")
@dataclass(frozen=True, slots=True)
class PortsSnapshot:
    releases: tuple[ReleasePorts, ...] = ()


def with_ports(entry: Entry, published: Iterable[tuple[int, int]]) -> Entry:
    """Make the entry that adds a release also record its manifest's `publish`, if it has any."""
    ports = tuple(outer for outer, _ in published)
    return ForPart(PART, PORTS.encode(WithPorts(LEDGER.encode(entry), ports))) if ports else entry


def live_releases(app: App) -> tuple[int, ...]:
    """Return the numbers of the releases whose ports an app holds, the current one first."""
    return (app.current,) if app.state is ReleaseState.STABLE else (app.current, app.previous_stable)


class PortsState:
    """The sub-state-machine for published ports; see `consensus.fsm.parts.Part`.

    Args:
        facts: Returns the core tables of the cluster state.
        is_stopped: Returns whether the user has stopped an app.
        run_entry: Applies the entry inside a `WithPorts`.
    """

    name = PART

    def __init__(
        self,
        facts: Callable[[], Facts],
        is_stopped: Callable[[str], bool],
        run_entry: Callable[[Entry, Context], Result],
    ) -> None:
        self._facts = facts
        self._is_stopped = is_stopped
        self._run_entry = run_entry
        self._releases: dict[tuple[str, int], tuple[int, ...]] = {}
        self.releases: Mapping[tuple[str, int], tuple[int, ...]] = MappingProxyType(self._releases)
        """The ports of each release that publishes any, by app and release number."""

    def owners(self) -> dict[int, str]:
        """Map each port that is held to its app."""
        apps = self._facts().apps
        names = sorted({name for name, _ in self._releases})
        return {port: name for name in names if not self._is_stopped(name) for port in self._ports_of(apps[name])}

    def check_claim(self, app: str, ports: Iterable[int]) -> Refused | None:
        """Return the refusal if the app cannot have these ports in addition to those that it holds."""
        owners, wanted = self.owners(), sorted(ports)
        for port in wanted:
            if (owner := owners.get(port, app)) != app:
                why = f"app {owner} publishes it"
                hint = f"choose another port in `publish`, or free this one with `freecloud apps stop {owner}`"
                return refused("publish.taken", f"cannot publish port {show_port(port)} for {app}", why, hint)
        if len({*owners, *wanted}) > PORTS_MAX:
            why = f"the limit is {PORTS_MAX} published ports in the mesh"
            return refused("limit.published-ports", f"cannot publish the ports of {app}", why)
        return None

    def check_entry(self, entry: Entry) -> Refused | None:
        """Return the refusal if a rollback, or the start of a stopped app, needs a port that the app cannot have."""
        if isinstance(entry, SetApp):
            app = None if self._is_stopped(entry.app.name) else entry.app
        else:
            try:
                change = run_change(entry)
            except ProtocolError:  # `Runs` refuses it
                return None
            app = self._facts().apps.get(change.app) if isinstance(change, SwitchApp) and not change.stop else None
        return self.check_claim(app.name, ports) if app is not None and (ports := self._ports_of(app)) else None

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < PORTS_LEVEL:
            return refused("upgrade-needed", "this mesh cannot publish ports yet", hint="upgrade all trusted nodes")
        try:
            change = PORTS.decode(payload, WithPorts)
            entry: Entry = LEDGER.decode(change.entry)
            adding = run_change(entry) or entry
        except ProtocolError as error:
            return refused("unreadable", "this entry about published ports cannot be read", str(error))
        if not isinstance(adding, PutRelease | ReplaceRelease | RestoreRelease):
            return usage("only a release can publish ports")
        end = 2 * UDP if self._facts().founded.feature_level >= UDP_LEVEL else UDP
        if not 0 < len(change.ports) <= PORTS_MAX or not all(0 < port < end and port != UDP for port in change.ports):
            return usage("invalid published ports")
        name, number = adding.release.app, adding.release.number
        if self._will_hold(adding) and (refusal := self.check_claim(name, change.ports)):
            return refusal
        result = self._run_entry(entry, context)
        if isinstance(result, Done):
            self._releases[name, number] = change.ports
            self.prune()
        return result

    def prune(self) -> None:
        """Forget the ports of deleted releases."""
        for key in self._releases.keys() - self._facts().releases.keys():
            del self._releases[key]

    def _will_hold(self, adding: PutRelease | ReplaceRelease | RestoreRelease) -> bool:
        """Check whether a release needs its ports. A backup also has old releases and stopped apps, which do not."""
        if not isinstance(adding, RestoreRelease):
            return True
        known = self._facts().apps.get(adding.release.app)
        is_stopped = adding.is_stopped if known is None else self._is_stopped(known.name)
        return not is_stopped and adding.release.number in live_releases(known or adding.app)

    def _ports_of(self, app: App) -> list[int]:
        return [port for number in live_releases(app) for port in self._releases.get((app.name, number), ())]

    def snapshot(self, at: int) -> bytes:
        releases = tuple(ReleasePorts(*key, ports) for key, ports in sorted(self._releases.items()))
        return PORTS.encode(PortsSnapshot(releases)) if releases else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        releases = _read(payload).releases
        self._releases.clear()
        self._releases.update({(each.app, each.release): each.ports for each in releases})


def _read(payload: bytes) -> PortsSnapshot:
    try:
        return PORTS.decode(payload, PortsSnapshot) if payload else PortsSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the published ports", why=str(error)) from error
