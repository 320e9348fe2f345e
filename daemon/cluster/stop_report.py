"""Collects what each feature has to say about stopping this node now, for `freecloud health --can-stop`."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from consensus.ledger.voters import is_stopping
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.documents.system import StopCheck, StopFinding, StopKind
from mesh.names import NodeId

RETURNING = ("alive", "suspect", "away", "unknown")
"""The states of an absent node that is expected back without the owner's help."""


class StopReport:
    """The findings so far, and the nodes that a stop could rely on."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self.me = core.identity.node_id
        self.present = {node for node in core.ledger.state.active_members() if observed(core, node).state == "alive"}
        """The members that run, including this one. A probe removes those that do not answer."""
        self._waits: list[StopFinding] = []
        self._dangers: list[StopFinding] = []
        self._costs: list[StopFinding] = []

    def wait(self, kind: StopKind, message: str) -> None:
        """Add an obstacle that passes by itself."""
        _add(self._waits, kind, message)

    def danger(self, kind: StopKind, message: str) -> None:
        """Add an obstacle that lasts until the owner acts."""
        _add(self._dangers, kind, message)

    def cost(self, kind: StopKind, message: str) -> None:
        """Add an effect that a stop of this node has even in a healthy mesh."""
        _add(self._costs, kind, message)

    def needs(self, kind: StopKind, effect: str, absent: Collection[NodeId]) -> None:
        """Add an effect that the return of these nodes would prevent. It is a danger unless one is on its way."""
        if returning := [node for node in absent if self._is_returning(node)]:
            self.wait(kind, f"{effect} until {self.names(returning)} is back")
        else:
            self.danger(kind, f"{effect}, because {self.names(absent)} {'is' if len(absent) == 1 else 'are'} down")

    def names(self, nodes: Iterable[NodeId]) -> str:
        members = self._core.ledger.state.members
        return ", ".join(sorted(members[node].name if node in members else node for node in nodes))

    def _is_returning(self, node: NodeId) -> bool:
        state = self._core.ledger.state
        if (member := state.active_members().get(node)) is None or is_stopping(member):
            return False
        seen = observed(self._core, node).state
        return seen in RETURNING and not (seen == "unknown" and node in state.outs)

    def document(self) -> StopCheck:
        return {
            "can_stop": not (self._waits or self._dangers),
            "waiting_for": self._waits,
            "dangers": self._dangers,
            "costs": self._costs,
        }


def _add(findings: list[StopFinding], kind: StopKind, message: str) -> None:
    finding: StopFinding = {"kind": kind, "message": message}
    if finding not in findings:
        findings.append(finding)
