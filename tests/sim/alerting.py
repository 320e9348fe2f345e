"""Doubles for tests of the `Alerter`: observations and destinations. Time is the caller's."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from consensus.ledger.features.alerts import AlertRecord
from daemon.monitoring.alerts.alerter import Send
from daemon.monitoring.alerts.findings import CRITICAL, NO_QUORUM, Finding, Key, Observation
from daemon.monitoring.export.sinks.base import Delivery


def observation(found: set[Key], unsure: set[Key], *, has_leader: bool) -> Observation:
    keys = found if has_leader else found | {(NO_QUORUM, "")}
    return Observation({key: Finding(*key, CRITICAL, f"{key[0]} {key[1]}", "look") for key in keys}, set(unsure))


@dataclass(frozen=True)
class Message:
    at: float
    sender: str
    destination: str
    alert: AlertRecord
    is_repeat: bool


@dataclass
class Destinations:
    """Records the accepted messages."""

    repeats: Mapping[str, bool]
    failing: dict[str, Delivery] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)
    attempts: list[tuple[float, str]] = field(default_factory=list)

    def deliver(self, now: float, sender: str, send: Send) -> Delivery:
        self.attempts.append((now, send.destination))
        if send.destination in self.failing:
            return self.failing[send.destination]
        self.messages += [Message(now, sender, send.destination, each, send.is_repeat) for each in send.alerts]
        return Delivery()

    def received(self, destination: str) -> list[tuple[str, str]]:
        """Return the code and the state of each message, without the repeats."""
        alerts = [each.alert for each in self.messages if each.destination == destination and not each.is_repeat]
        return [(each.code, "resolved" if each.resolved_ms else "open") for each in alerts]

    def counts(self) -> Counter[tuple[str, str, bool]]:
        """Count the messages by destination, alert id and whether they are a resolution, without the repeats."""
        firsts = [each for each in self.messages if not each.is_repeat]
        return Counter((each.destination, each.alert.alert_id, each.alert.resolved_ms > 0) for each in firsts)
