"""The problems that alert rules find, and the timers that decide when one opens or resolves an alert. No I/O."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import field

from daemon.base import advice
from mesh.dataclass import dataclass

NODE_DOWN, NO_QUORUM, MISSING_COPIES, DISK_FULL = "node-down", "no-quorum", advice.MISSING_COPIES, advice.DISK_FULL
APP_FAILING, HIGH_5XX, CRON_FAILED = "app-failing", "high-5xx", "cron-failed"
BACKUP_FAILED, DEPLOY_FAILED = "backup-failed", "deploy-failed"
CERTIFICATE_FAILED, CERTIFICATE_EXPIRING = "certificate-failed", "certificate-expiring"
SNAPSHOT_OVERDUE, DNS_FAILED = "snapshot-overdue", "dns-failed"
PAUSED_AFTER_RESTORE = "paused-after-restore"
ONE_COPY, NEWER_DATA = "one-copy", "newer-data"

CRITICAL, WARNING = "critical", "warning"

Key = tuple[str, str]
"""A code and a subject."""

FILES = "files"
"""The subject of the alert about missing copies of files."""

INCOMPLETE = "incomplete"
"""The subject of the alert about an archive that lacks some data, so that a later failure is announced too."""

UNVERIFIED = "unverified"
"""The subject of the alert about a trial load that was left out, for the same reason."""

AT_ONCE = 0
"""The patience for a state that cannot end by itself."""

PATIENT = 5
"""The patience for work that falls behind while a machine is off or reboots, and is made up soon after its start."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem that an alert rule sees now, such as a node that is down. It opens an alert if it lasts."""

    code: str
    subject: str
    severity: str
    summary: str
    hint: str
    patience: int = 1  # it must last this many times the usual time
    absent_node: str = ""  # the name of the node whose absence is the cause

    def __str__(self) -> str:
        return f"{self.summary}; {self.hint}"

    @property
    def key(self) -> Key:
        return self.code, self.subject


@dataclass(slots=True)
class Observation:
    """The result of evaluating the alert rules once: the problems found, and those whose state is uncertain.

    Any other problem counts as gone.
    """

    found: dict[Key, Finding] = field(default_factory=dict)
    unsure: set[Key] = field(default_factory=set)

    def add(self, finding: Finding) -> None:
        self.found[finding.key] = finding


class Timers:
    """Measures how long each problem has been present or gone, to decide when its alert opens or resolves.

    An interval counts only if the observations at both of its ends agree. Time adds up across short recoveries, so a
    flapping problem still opens an alert. Only a recovery long enough to resolve the alert resets the timer.

    Args:
        gap_s_max: A longer time between two observations counts as this much: the process may have been suspended.
    """

    def __init__(self, open_after_s: float, resolve_after_s: float, gap_s_max: float) -> None:
        self._open_after_s, self._resolve_after_s, self._gap_s_max = open_after_s, resolve_after_s, gap_s_max
        self._at = 0.0
        self._present_s: dict[Key, float] = {}
        self._gone_s: dict[Key, float] = {}
        self.latest = Observation()

    def observe(self, now: float, seen: Observation, open_keys: Collection[Key]) -> None:
        elapsed_s = min(now - self._at, self._gap_s_max)
        present_s, gone_s = {}, {}
        for key in {*seen.found, *self._present_s, *open_keys}:
            if key in seen.found:
                present_s[key] = self._present_s.get(key, 0.0) + (elapsed_s if key in self.latest.found else 0.0)
                continue
            if key not in seen.unsure:
                gone_s[key] = self._gone_s[key] + elapsed_s if key in self._gone_s else 0.0
            if key in self._present_s and gone_s.get(key, 0.0) < self._resolve_after_s:
                present_s[key] = self._present_s[key]
        self._at, self._present_s, self._gone_s, self.latest = now, present_s, gone_s, seen

    def lasting(self) -> list[Finding]:
        """Return the problems that deserve an alert, the critical ones first."""
        found = [
            each
            for key, each in self.latest.found.items()
            if self._present_s[key] >= self._open_after_s * each.patience
        ]
        return sorted(found, key=lambda each: (each.severity != CRITICAL, each.key))

    def is_clearing(self, key: Key) -> bool:
        return key in self._gone_s

    def has_cleared(self, key: Key) -> bool:
        return self._gone_s.get(key, 0.0) >= self._resolve_after_s
