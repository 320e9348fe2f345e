"""What a start tells the ledger of itself once it is named there, if it is news: where it listens now, what its owner
has set since, what the program knows, and that it is back from a `down`.

The ledger's addresses are what a joiner, and a node that was away for long, begin with; whoever is there already knows
better by gossip.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger_entries import ChangeMember
from consensus.ledger.records import Member, MemberStatus
from daemon.config.addresses import own_addresses
from daemon.config.config import Config
from daemon.config.home import Home, write_atomically
from daemon.version import FEATURE_LEVEL
from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class SelfPortrait:
    """This start, as far as the ledger keeps it. What is empty was not set, and stays as it is."""

    addresses: tuple[str, ...] = ()
    zone: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    is_back: bool = False  # `down` had drained it, nobody else


def portrait_of(config: Config, home: Home, mesh_address: str) -> SelfPortrait:
    return SelfPortrait(own_addresses(config, mesh_address), config.zone, config.labels, home.drained.exists())


def as_admitted(portrait: SelfPortrait) -> SelfPortrait:
    """Of the start that joined: what its invite grants goes before what it says of itself."""
    return replace(portrait, zone="", labels=())


def news(member: Member, portrait: SelfPortrait) -> ChangeMember | None:
    """What has to change in the ledger, or None."""
    known = dict(member.labels)
    is_back = portrait.is_back and member.status is MemberStatus.DRAINING
    change = ChangeMember(
        member.node_id,
        labels=None,
        zone=portrait.zone if portrait.zone not in ("", member.zone) else None,
        draining=False if is_back else None,
        may_invite=None,
        may_vote=None,
        away_until_ms=0 if is_back else None,
        addresses=portrait.addresses if portrait.addresses not in ((), member.addresses) else None,
        feature_level=FEATURE_LEVEL if member.feature_level != FEATURE_LEVEL else None,
        set_labels=tuple((key, value) for key, value in portrait.labels if known.get(key) != value),
    )
    nothing = ChangeMember(member.node_id, None, None, None, None, None, None, None, None)
    return None if change == nothing else change


def note_drained(home: Home) -> None:
    """The next start takes it back: it was drained to be stopped, not to be kept empty."""
    write_atomically(home.drained, b"")


def forget_drained(home: Home) -> None:
    home.drained.unlink(missing_ok=True)
