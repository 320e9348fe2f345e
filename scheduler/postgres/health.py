"""Explains the state of the managed server to users: what it guarantees now, and what is wrong with it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Member, Retired
from consensus.ledger.main_node import Pair
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.postgres.model import IndexPhase, Report
from scheduler.replication.model import UNKNOWN_END, Host, Standing, State

DOWN, NO_STANDBY, LAG = "postgres-down", "postgres-standby", "postgres-lag"
FAILING, DISK_FULL, ARCHIVE = "postgres-member", "postgres-disk-full", "postgres-archive"
INDEXES = "postgres-indexes"
"""The codes of the alerts."""

LAG_BYTES_MAX = 128 << 20
ARCHIVE_LAG_S_MAX = 600

ROLES = ("primary", "standby", "spare")
VERBS = {
    State.INSTALLING: "is being installed",
    State.COPYING: "is being created",
    State.BROKEN: "is broken",
    State.STOPPED: "is being replaced",
    State.DIVERGED: "waits to be rewound",
    State.REWINDING: "is being rewound",
}

SEE_STATUS = "see `freecloud db postgres status`"
RECOVER = "`freecloud db postgres recover`"


def _start_or_replace(names: Sequence[str]) -> str:
    if len(names) == 1:
        return f"start {names[0]}, or if it will not return, run `freecloud nodes replace {names[0]}`"
    return f"start {' or '.join(names)}, or run `freecloud nodes replace NAME` for each that will not return"


@dataclass(frozen=True, slots=True)
class Problem:
    """A warning in `status`, which opens an alert if it lasts."""

    code: str
    subject: str
    summary: str
    hint: str
    is_critical: bool = False

    def __str__(self) -> str:
        return f"{self.summary}; {self.hint}"


@dataclass(frozen=True, slots=True)
class Health:
    """The server as one node sees it."""

    server: Server
    hosts: Mapping[NodeId, Host]
    reports: Mapping[NodeId, Report]  # of the nodes that answer
    has_quorum: bool = True
    pair: Pair | None = None
    retired: Sequence[Retired] = ()
    uses_main_node: bool = False  # two nodes would have one

    def name(self, member: Member) -> str:
        return self.hosts[member.node].name

    def role(self, member: Member) -> str:
        if member == self.server.joiner and self.server.is_behind:
            return "outdated copy"
        if member == self.server.joiner:
            return "former primary" if self.server.is_rejoining else "new copy"
        return ROLES[self.server.chain.index(member)]

    def report(self, member: Member | None) -> Report:
        """Return a member's report, or an empty one if its node is silent or has not started it."""
        report = None if member is None else self.reports.get(member.node)
        return report if member is not None and report is not None and report.member == member.id else Report()

    def is_up(self, member: Member | None) -> bool:
        return self.report(member).state is State.RUNNING

    def streams(self, member: Member | None) -> bool:
        return self.is_up(member) and self.report(member).is_streaming

    @property
    def streaming(self) -> list[Member]:
        """The replicas that receive WAL."""
        return [each for each in self.server.replicas if self.streams(each)]

    @property
    def acknowledging(self) -> list[Member]:
        """The replicas that can acknowledge a commit now."""
        return [each for each in self.server.synchronous if self.streams(each)]

    def lag_bytes(self, member: Member) -> int | None:
        """Return how much of the primary's WAL a member has yet to replay, if that is known."""
        primary = self.server.primary
        if member == primary or not (self.is_up(member) and self.is_up(primary)):
            return None
        return max(0, self.report(primary).position - self.report(member).replayed)

    def others(self, node: NodeId, *standings: Standing) -> list[NodeId]:
        """List the nodes besides this one that have a copy or could take one, and that have one of these standings."""
        return [
            each
            for each, host in self.hosts.items()
            if each != node and host.standing in standings
            if self.server.member_on(each) or (host.is_durable and not self.reports.get(each, Report()).unfit)
        ]

    def takers(self, node: NodeId) -> list[NodeId]:
        """List the other nodes that can hold a copy now."""
        staying = self.others(node, Standing.STAYING)
        reports = ((each, self.reports[each]) for each in staying if each in self.reports)
        return [each for each, report in reports if not (report.is_disk_full or report.departure)]

    def possible_without(self, node: NodeId) -> int:
        """Count the other nodes that are expected to hold a copy, even if they are down now."""
        return len(self.others(node, Standing.STAYING, Standing.STOPPING))

    @property
    def possible_copies(self) -> int:
        return min(CHAIN_MAX, 1 + self.possible_without(self.server.primary.node))

    @property
    def is_serving(self) -> bool:
        return self.report(self.server.primary).is_serving

    @property
    def commits(self) -> bool:
        """Whether a commit returns without waiting for a member to come back."""
        return self.is_serving and (self.server.is_alone or bool(self.acknowledging))

    @property
    def is_read_only(self) -> bool:
        return self.report(self.server.primary).is_disk_full

    @property
    def can_fail_over(self) -> bool:
        """Whether writes would resume by themselves within seconds if the primary were lost."""
        return self.commits and self.server.in_sync and len(self.streaming) > 1 and self.has_quorum

    @property
    def is_mirrored(self) -> bool:
        """Whether both nodes of a mesh with a main node have every commit, so that either could run alone."""
        server, pair = self.server, self.pair
        is_on_both = pair is not None and {each.node for each in server.members} == {pair.main, pair.second}
        return is_on_both and server.in_sync and bool(self.acknowledging)

    @property
    def needed(self) -> set[NodeId]:
        """The nodes whose failure would stop commits for longer than seconds."""
        if self.can_fail_over:
            return set()
        if self.pair is not None and self.server.spare is None:
            return {self.pair.main} if self.is_mirrored else {self.pair.main, self.server.primary.node}
        return {each.node for each in (self.server.primary, *self.streaming * (len(self.streaming) == 1))}

    def can_answer(self, replica: Member) -> bool:
        """Check that a replica runs and, if the replicas are cut off, has said where its WAL ends."""
        return self.is_up(replica) and (not self.server.is_cut_off or self.report(replica).wal_end != UNKNOWN_END)

    @property
    def can_promote(self) -> bool:
        """Whether the primary is down, and every replica runs that may have acknowledged a commit."""
        server = self.server
        is_complete = server.in_sync and bool(server.synchronous) and all(map(self.can_answer, server.synchronous))
        return is_complete and not self.is_up(server.primary)

    @property
    def is_failing_over(self) -> bool:
        """Whether the leader is about to promote a replica. That needs a third node, a main node or a drain."""
        server, node = self.server, self.server.primary.node
        has_joiner = server.joiner is not None and server.joiner.node in self.reports
        has_successor = server.spare is not None or has_joiner or len(self.takers(node)) > 1
        has_successor |= self.pair is not None or (node in self.reports and server.is_held)
        is_lost = self.report(server.primary).state is State.BROKEN
        is_expected_back = self.hosts[node].standing in (Standing.STAYING, Standing.STOPPING) and not is_lost
        return self.has_quorum and self.can_promote and (has_successor or not is_expected_back)

    def trouble(self, member: Member) -> str:
        """Describe a member that does not work, as in "the standby on n2 does not answer"."""
        report = self.report(member)
        if member.node not in self.reports:
            verb = "does not answer"
        elif member == self.server.primary and self.server.successor:
            verb = "is handing over"
        elif member == self.server.joiner and self.streams(member):
            verb = "is catching up"
        elif report.state is State.RUNNING:
            verb = "admits no clients yet" if member == self.server.primary else "is not streaming"
        elif report.problem and report.state not in (State.BROKEN, State.STOPPED, State.DIVERGED, State.REWINDING):
            verb = "cannot start"
        else:
            verb = VERBS.get(report.state, "is starting")
        return f"the {self.role(member)} on {self.name(member)} {verb}"

    def guarantee(self) -> str:
        """Say in one sentence what a client can rely on now."""
        server = self.server
        if problem := self._outage() or self._full_disk(server.primary):
            return str(problem)
        if server.standby is None:
            cure = "add two nodes for automatic failover" if self.possible_copies == 1 else "a standby is being added"
            if server.is_behind:
                cure = f"the copy on {self.name(server.members[-1])} lacks the latest commits until it has caught up"
            single = f"there is a single copy, on {self.name(server.primary)}, which is lost if its disk fails"
            return "; ".join(filter(None, (single, self._archive_copies(), cure)))
        *others, last = map(self.name, self.acknowledging)
        both = f"every commit is on {self.name(server.primary)} and {f'on {others[0]} or ' if others else ''}{last}"
        if self.can_fail_over:
            return f"{both}, and failover is automatic if any one node fails"
        if not self.has_quorum:
            return f"{both}, but there is no failover until the mesh has a quorum"
        if not server.in_sync:
            return f"{both}, but there is no failover until the primary has confirmed its standby"
        if self.pair is not None and self.is_mirrored:
            main, second = self.hosts[self.pair.main].name, self.hosts[self.pair.second].name
            return f"{both}; {main} goes on alone if {second} fails, but {second} does not take over by itself"
        why = "add a third node for that" if self.possible_copies < CHAIN_MAX else self._why_no_spare()
        return f"{both}, but writes wait while either is down, and there is no failover: {why}"

    def _archive_copies(self) -> str:
        """Say which part-time nodes could restore the archive, or why one could not."""
        nodes = [node for node, host in self.hosts.items() if host.is_part_time and host.standing is not Standing.GONE]
        unfit = {node: why for node in nodes if (why := self.reports.get(node, Report()).unfit)}
        if names := sorted(self.hosts[node].name for node in nodes if node not in unfit):
            return f"`freecloud recover` on {' or '.join(names)} would then restore the part of the archive that it has"
        return "; ".join(f"{self.hosts[node].name} cannot restore its archive: {why}" for node, why in unfit.items())

    def notice(self) -> str:
        """Summarize the server in a few words for `freecloud status`."""
        server = self.server
        if not self.commits:
            state = "writes are waiting" if self.is_up(server.primary) else "unavailable"
        elif server.standby is None:
            state = "a single copy, no failover"
        elif self.pair is not None and self.is_mirrored:
            state = f"two copies, can go on without {self.hosts[self.pair.second].name}"
        else:
            state = "automatic failover" if self.can_fail_over else "two copies, no failover"
        return f"{server.version}, primary on {self.name(server.primary)}, {state}"

    def problems(self) -> list[Problem]:
        """List what is wrong, the most serious first. Too few nodes for a failover are not a problem."""
        found = [self._outage(), *map(self._full_disk, self.server.members), self._missing_copy()]
        others = *self._kept_copies(), *self.index_problems(), *self._member_problems(), *self._archive_problems()
        return [*filter(None, found), *others]

    def absent_causes(self, problem: Problem) -> list[str]:
        """Name the silent nodes that explain a problem. None does if a member on a running node fails as well."""
        server = self.server
        if problem.code not in (DOWN, NO_STANDBY):
            return []
        reports = [self.report(each) for each in server.members]
        if any(each.state is State.BROKEN or (each.problem and each.state is not State.RUNNING) for each in reports):
            return []
        return self._silent()

    @staticmethod
    def related_alerts(problem: Problem) -> list[tuple[str, str]]:
        """Return the key of a problem's alert, and of those about missing copies, which stay open during an outage."""
        stale = [(NO_STANDBY, "standby"), (NO_STANDBY, "spare")] if problem.code == DOWN else []
        return [(problem.code, problem.subject), *stale]

    def _silent(self) -> list[str]:
        """Name the nodes that do not answer, and have a member or would get the missing one."""
        nodes = {each.node for each in self.server.members}
        if self.server.spare is None:
            nodes.update(self.others(self.server.primary.node, Standing.STAYING, Standing.STOPPING))
        return sorted(self.hosts[node].name for node in nodes if node not in self.reports)

    def _outage(self) -> Problem | None:
        server, primary = self.server, self.server.primary
        if self.commits:
            return None
        if self.is_up(primary) and not server.is_alone and not self.acknowledging:
            cause = " and ".join(map(self.trouble, server.synchronous)) or "it has no standby"
            return Problem(DOWN, "writes", f"writes to PostgreSQL are waiting, because {cause}", self._cure(), True)
        absent = [each for each in server.replicas if not self.can_answer(each)]
        if not self.has_quorum:
            hint = "the mesh needs a quorum to start or replace it; see `freecloud status`"
        elif server.successor and primary.node in self.reports and all(map(self.is_up, server.replicas)):
            hint = "new connections wait for its successor"
        elif self.is_failing_over and server.standby is not None:
            is_absent = self.pair is not None and primary.node not in self.reports
            time = "a minute" if server.spare is None and not is_absent else "seconds"
            hint = f"{self.successors()} takes over unless it returns within {time}"
        elif server.in_sync and 0 < len(absent) < len(server.replicas):
            why = f"a failover needs both replicas, but {self.trouble(absent[0])}"
            hint = f"{why}; start {self.name(primary)} or {self.name(absent[0])}, or if both are lost, see {RECOVER}"
            if primary.node not in self.reports and absent[0].node not in self.reports:
                hint = f"{why}; {_start_or_replace([self.name(primary), self.name(absent[0])])}"
        elif self.can_promote:
            name = self.name(primary)
            first = "wait for it" if self._is_coming_up(primary) else f"start {name}"
            hint = f"{first}, or promote the standby without loss by `freecloud nodes drain {name}`"
            if primary.node not in self.reports:
                hint += f"; if it will not return, run `freecloud nodes replace {name}`"
        elif primary.node not in self.reports:
            hint = _start_or_replace([self.name(primary)])
        elif problem := self.report(primary).problem:
            hint = f"{problem}; see `freecloud db postgres logs`, and if it cannot be repaired, {RECOVER}"
        else:
            hint = "new connections wait for it"
        return Problem(DOWN, "primary", f"PostgreSQL is unavailable, because {self.trouble(primary)}", hint, True)

    def _is_coming_up(self, member: Member) -> bool:
        """Check that a member is starting or connecting, as after each promotion, and has not failed to start."""
        report = self.report(member)
        return self.is_up(member) or (report.state in (State.INSTALLING, State.STARTING) and not report.problem)

    def successors(self) -> str:
        """Name the members of which a failover promotes one."""
        return " or ".join(f"the {self.role(each)} on {self.name(each)}" for each in self.server.synchronous)

    def _cure(self) -> str:
        """Say how waiting writes will resume."""
        server = self.server
        if self.pair is not None and self.pair.main in self.reports and server.spare is None:
            return f"they resume within seconds, when {self.name(server.primary)} goes on alone"
        if self.has_quorum and server.joiner is not None and server.joiner.node in self.reports:
            return f"they resume when the copy to {self.name(server.joiner)} is complete"
        if self.has_quorum and (coming := list(filter(self._is_coming_up, server.synchronous))):
            names = " or ".join(map(self.name, coming))
            return f"they resume when {names} streams; if this lasts, see `freecloud db postgres logs` and {RECOVER}"
        names = " or ".join(map(self.name, server.synchronous))
        repair = f"start or repair {names}" if names else "start or add another node"
        if not self.has_quorum:
            return f"{repair}, or if it is lost, run `freecloud recover`"
        if names and all(each.node not in self.reports for each in server.synchronous):
            return _start_or_replace([*map(self.name, server.synchronous)])
        return f"{repair}, or go on with a single copy by {RECOVER}"

    def _full_disk(self, member: Member) -> Problem | None:
        if not self.reports.get(member.node, Report()).is_disk_full:
            return None
        name, hint = self.name(member), f"free some space on {self.name(member)}; see `freecloud disk`"
        if member == self.server.primary:
            summary = f"PostgreSQL is read-only, because the disk of {name} is full"
            return Problem(DISK_FULL, name, summary, hint, True)
        return Problem(DISK_FULL, name, f"the disk of PostgreSQL's {self.role(member)} on {name} is full", hint)

    def _missing_copy(self) -> Problem | None:
        server, silent = self.server, self._silent()
        hint = _start_or_replace(silent) if silent else SEE_STATUS
        if not self.commits or server.origin is not Origin.EXISTING:
            return None
        if server.joiner is not None and server.joiner.node in self.reports:
            hint = SEE_STATUS
        if server.standby is None and self.possible_copies > 1:
            cause = self.trouble(server.joiner) if server.joiner else "no other node is ready for a copy"
            return Problem(NO_STANDBY, "standby", f"PostgreSQL has a single copy, because {cause}", hint)
        if server.standby is not None and self.possible_copies == CHAIN_MAX and len(self.streaming) < 2:
            return Problem(NO_STANDBY, "spare", f"PostgreSQL cannot fail over, because {self._why_no_spare()}", hint)
        return None

    def _why_no_spare(self) -> str:
        third = next((each for each in self.server.replicas if not self.streams(each)), self.server.joiner)
        if third is not None and third == self.server.joiner and self.is_up(third):
            return f"the {self.role(third)} on {self.name(third)} is catching up"
        return self.trouble(third) if third else "no third node is ready for a copy"

    def _kept_copies(self) -> Iterator[Problem]:
        """Describe the copies that were set aside without a user's request."""
        for each in self.retired:
            if each.keep is Keep.ALWAYS and each.reason:
                name = self.hosts[each.node].name
                summary = f"{name} keeps a copy of PostgreSQL that may have newer commits, because {each.reason}"
                hint = f"{SEE_STATUS} for its directory, and delete it with `freecloud db postgres discard {each.id}`"
                yield Problem(FAILING, each.id, summary, hint)

    def index_problems(self) -> Iterator[Problem]:
        """Describe the databases whose indexes are being rebuilt, or cannot be, after a collation has changed."""
        for each in self.report(self.server.primary).indexes:
            name, more = each.database, f" and {each.count - 1} more" * (each.count > 1)
            wrong = f"the index {each.index}{more} of the PostgreSQL database {name} can miss rows and admit duplicates"
            if each.phase is IndexPhase.REBUILDING:
                summary = f"the PostgreSQL database {name} admits no clients while its indexes are rebuilt"
                yield Problem(INDEXES, name, summary, f"a collation of {each.index}{more} has changed", True)
            elif each.phase is IndexPhase.DUPLICATES:
                hint = (
                    f"in `freecloud db shell --database {name}`, run `REINDEX INDEX {each.index}` to see a duplicate "
                    "key, and delete the extra rows after `SET enable_indexscan = off; SET enable_bitmapscan = off`; "
                    "repeat that until REINDEX succeeds"
                )
                yield Problem(INDEXES, name, f"{wrong}: its collation has changed, and it has duplicates", hint, True)
            elif each.phase is IndexPhase.FAILED and each.index:
                hint = f"run `freecloud db query --database {name} 'REINDEX INDEX {each.index}'`, and correct its error"
                summary = f"{wrong}: its collation has changed, and the rebuild failed ({each.why})"
                yield Problem(INDEXES, name, summary, hint, True)
            elif each.phase is IndexPhase.FAILED:
                summary = f"cannot check the collations of the PostgreSQL database {name}: {each.why}"
                yield Problem(INDEXES, name, summary, "the node tries again; see `freecloud db postgres logs`")

    def _member_problems(self) -> Iterator[Problem]:
        members = self.server.members
        damaged = {id_ for member in members for id_ in self.report(member).damaged}
        for member in members:
            name, report = self.name(member), self.report(member)
            if self.is_up(member) and not self.is_up(self.server.primary):
                continue  # it only says that it cannot replicate
            who, hint = f"PostgreSQL's {self.role(member)} on {name}", f"see `freecloud db postgres logs --on {name}`"
            if member.id in damaged:
                hint = f"it is replaced when two other members work; check the disk of {name}"
                yield Problem(FAILING, name, f"{who} has damaged files", hint)
            elif report.problem and (self.is_serving or member != self.server.primary):
                yield Problem(FAILING, name, f"{who} is failing: {report.problem}", hint)
            elif member != self.server.joiner and (self.lag_bytes(member) or 0) > LAG_BYTES_MAX:
                summary = f"{who} is more than {LAG_BYTES_MAX >> 20} MiB behind the primary"
                yield Problem(LAG, name, summary, f"check the disk, CPU and network of {name}")

    def _archive_problems(self) -> Iterator[Problem]:
        hint = "`restore --at` lacks recent commits, and WAL fills the disk; see `freecloud storage status`"
        for member in self.server.chain:
            name, report = self.name(member), self.report(member)
            if report.archive_problem:
                yield Problem(ARCHIVE, name, f"archiving PostgreSQL fails on {name}: {report.archive_problem}", hint)
            elif member == self.server.primary and report.archive_lag_s > ARCHIVE_LAG_S_MAX:
                summary = f"archiving PostgreSQL is more than {ARCHIVE_LAG_S_MAX // 60} minutes behind on {name}"
                yield Problem(ARCHIVE, name, summary, hint)
