"""Gathers the facts for the alert rules from this node's services, and gossips the problems that it finds locally."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from dataclasses import replace

import trio

from consensus.ledger.records import Member
from daemon.apps.volumes.warnings import current_view
from daemon.base.advice import DATA_DISK_FULL
from daemon.base.clock import wall_ms
from daemon.cluster.allowances import shortages
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import live_members, observed
from daemon.documents.apps import Replica
from daemon.monitoring.alerts import rules
from daemon.monitoring.alerts.certificate_rules import certificate_problems, check_certificates
from daemon.monitoring.alerts.error_rates import ErrorRates
from daemon.monitoring.alerts.findings import DISK_FULL, FILES, HIGH_5XX, MISSING_COPIES, WARNING, Finding, Observation
from daemon.monitoring.alerts.main_node_rules import main_node_problems
from daemon.monitoring.alerts.postgres_rules import check_postgres
from daemon.monitoring.alerts.shard_copies import count_short_shards
from daemon.monitoring.alerts.sources import AlertSources
from daemon.monitoring.alerts.volume_rules import check_stores, check_volumes
from daemon.monitoring.replicas import replica_document
from mesh.errors import FreecloudError
from storage.index.index_tables import IndexPart

SHARDS_S = 1.0
"""A long entry can keep the SQL store busy. The shards are then left out of this observation."""


class Observer:
    def __init__(self, core: NodeCore, sources: AlertSources) -> None:
        self._core = core
        self._sources = sources
        limits = core.config.limits
        self._errors = ErrorRates(limits.alert_after_s, limits.alert_5xx_percent)
        self._without_shards_at = -1  # the log index at which there was no sharded table
        self._paused: dict[IndexPart, tuple[int, int]] = {}  # a log index, and the buckets with paused expiry then

    async def observe(self) -> Observation:
        seen = Observation()
        await self._check_shards(seen)
        core, state = self._core, self._core.ledger.state
        conditions = self._own_conditions()
        self._sources.own_record.set_conditions(conditions)
        nodes = [self._facts(member, conditions) for member in state.active_members().values()]
        for node in nodes:
            rules.check_node(seen, node)
        if core.ledger.leader is None:
            quorum, names = core.ledger.quorum(), {key: each.name for key, each in state.members.items()}
            voters, reached = ([names.get(each, each) for each in ids] for ids in (quorum.voters, quorum.reached))
            rules.check_quorum(seen, names.get(core.identity.node_id, core.config.name), voters, reached)
        for problem in main_node_problems(state, core.ledger.pair, live_members(core)):
            seen.add(problem)
        replicas: dict[str, list[Replica]] = defaultdict(list)
        for assignment in state.assignments.values():
            replicas[assignment.app].append(
                replica_document(core, self._sources.runner, self._sources.sleep, assignment)
            )
        for app in state.apps.values():
            rules.check_app(seen, state, app, replicas[app.name])
            rules.check_cron(seen, state, app)
        rules.check_errors(seen, state, nodes)
        rules.check_backup(seen, self._sources.backup_problem())
        rules.check_followed(seen, self._sources.git_problems())
        rules.check_dns(seen, self._sources.dns_problems())
        self._check_files(seen, nodes)
        rules.check_expiry(seen, self._count_paused_buckets())
        if state.volumes.apps:
            check_volumes(seen, view := current_view(core))
            check_stores(seen, self._sources.volumes.healths(view).values())
        if certificates := self.certificate_problems():
            check_certificates(seen, certificates)
        if state.hosted:
            for each in shortages(state, wall_ms()):
                seen.add(Finding(each.code, each.subject, WARNING, each.summary, each.hint))
        if state.postgres.server is not None:
            check_postgres(seen, self._sources.postgres.health(), (each.key for each in state.alerts.records.values()))
        return seen

    def certificate_problems(self) -> list[Finding]:
        domains = self._sources.domains
        if (authority := domains.authority()) is None:
            return []
        orders = self._core.ledger.state.domains.orders
        return certificate_problems(wall_ms(), domains.certificates_in_use(), orders, authority.directory)

    def _facts(self, member: Member, own_conditions: tuple[str, ...]) -> rules.NodeFacts:
        core = self._core
        seen, sleep = observed(core, member.node_id), self._sources.sleep.status(member.node_id)
        state: str = seen.state
        if state != "alive" and sleep is not None and sleep != "awake":
            state = sleep
        record = seen.record
        if record is not None and member.node_id == core.identity.node_id:
            record = replace(record, conditions=own_conditions)
        return rules.NodeFacts(member, state, record, member.node_id in core.ledger.state.hosted)

    def _own_conditions(self) -> tuple[str, ...]:
        core = self._core
        holds = {
            DISK_FULL: core.headroom.is_disk_full() or core.ledger.is_full,
            DATA_DISK_FULL: core.headroom.disk_use().data is not None and core.headroom.is_data_disk_full(),
            rules.LOST_FILES: self._sources.replica_audit.lost > 0,
            MISSING_COPIES: self._sources.repair_backlog.missing_copies() > 0,
        }
        traffic = self._sources.ingress.accounts.traffic.counts()
        counts = {key: (sum(each.classes), each.classes[-1]) for key, each in traffic.items()}
        serving = {name for name, app in core.ledger.state.apps.items() if rules.should_serve(core.ledger.state, app)}
        failing = self._errors.update(trio.current_time(), counts, serving)
        return (
            *(code for code, is_true in holds.items() if is_true),
            *self._sources.repair_backlog.conditions(),
            *(f"{HIGH_5XX}:{app}" for app in sorted(failing)),
            *self._sources.ingress.debug_pages.conditions(),
        )

    def _check_files(self, seen: Observation, nodes: list[rules.NodeFacts]) -> None:
        short, gaining = rules.count_short_partitions(self._core.ledger.state, nodes)
        has_files = False
        if short or gaining:
            indexes = self._sources.files.indexes
            try:
                has_files = any(bucket.objects or bucket.old_versions for bucket in indexes.available_buckets())
                is_known = has_files or not indexes.unavailable()
            except FreecloudError:
                is_known = False
            if not is_known:
                seen.unsure.add((MISSING_COPIES, FILES))
        rules.check_files(seen, nodes, is_short=has_files and short > 0, is_gaining=has_files and gaining > 0)

    def _count_paused_buckets(self) -> int:
        """Read only the indexes that have changed, because reading keeps an idle one open."""
        parts = self._sources.files.indexes.parts()
        self._paused = {part: self._paused.get(part, (0, 0)) for part in parts}
        for part, opened in parts.items():
            if part.applied != self._paused[part][0]:
                with suppress(FreecloudError), opened() as index:  # the last count stays while it is fetched
                    paused = [any(rule.is_paused for rule in each.settings.expiry) for each in index.buckets()]
                    self._paused[part] = part.applied, sum(paused)
        return sum(count for _, count in self._paused.values())

    async def _check_shards(self, seen: Observation) -> None:
        applied = self._core.ledger.state.applied
        if applied == self._without_shards_at:
            return
        with trio.move_on_after(SHARDS_S), suppress(FreecloudError):  # a damaged store is reported by its owner
            cluster = await self._sources.shards.between_entries()
            if cluster is None:
                self._without_shards_at = applied
            else:
                unreachable, short = count_short_shards(await cluster.facts())
                rules.check_shards(seen, unreachable=unreachable, short=short)
            return
        seen.unsure |= {(MISSING_COPIES, rules.SHARDS), (MISSING_COPIES, rules.UNREACHABLE_SHARDS)}
