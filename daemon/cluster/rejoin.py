"""Updates a restarted node's member record: its addresses, zone, labels and feature level.

The update also ends a drain that `freecloud down` began. The recorded addresses serve new and long-absent nodes;
running members learn newer ones by gossip.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger_entries import ChangeMember
from consensus.ledger.records import Member, MemberStatus
from daemon.cluster.level_hold import advertised_level
from daemon.config.addresses import own_addresses
from daemon.config.config import Config
from daemon.config.home import Home, write_atomically
from daemon.version import FEATURE_LEVEL
from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class MemberSettings:
    """The addresses and settings that a starting node writes to its member record. Empty fields are not written."""

    addresses: tuple[str, ...] = ()
    zone: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    is_back: bool = False  # the node was drained by `freecloud down`, so this boot ends the drain
    feature_level: int = FEATURE_LEVEL  # lower while `freecloud upgrade` holds it


def member_settings_of(config: Config, home: Home, mesh_address: str) -> MemberSettings:
    addresses = own_addresses(config, mesh_address)
    return MemberSettings(addresses, config.zone, config.labels, home.drained.exists(), advertised_level(home.root))


def as_admitted(settings: MemberSettings) -> MemberSettings:
    """Clear the zone and labels of a node that has just joined, so that they do not override those from its invite."""
    return replace(settings, zone="", labels=())


def member_update(member: Member, settings: MemberSettings) -> ChangeMember | None:
    """Return the entry that updates a member record to this boot's settings, or None if nothing has changed."""
    known = dict(member.labels)
    is_back = settings.is_back and member.status is MemberStatus.DRAINING
    change = ChangeMember(
        member.node_id,
        labels=None,
        zone=settings.zone if settings.zone not in ("", member.zone) else None,
        draining=False if is_back else None,
        may_invite=None,
        may_vote=None,
        away_until_ms=0 if is_back else None,
        addresses=settings.addresses if settings.addresses not in ((), member.addresses) else None,
        feature_level=settings.feature_level if member.feature_level != settings.feature_level else None,
        set_labels=tuple((key, value) for key, value in settings.labels if known.get(key) != value),
    )
    nothing = ChangeMember(member.node_id, None, None, None, None, None, None, None, None)
    return None if change == nothing else change


def note_drained(home: Home) -> None:
    """Write a marker that the node was drained only for shutdown, so that its next boot ends the drain."""
    write_atomically(home.drained, b"")


def forget_drained(home: Home) -> None:
    home.drained.unlink(missing_ok=True)
