"""Gathers the facts for the alert rules from this node's services, and publishes this node's own conditions."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from consensus.ledger.records import Member
from daemon.apps.replicas import replica_document
from daemon.cluster.member_status import observed
from daemon.monitoring.alerts import rules
from daemon.monitoring.alerts.error_rates import ErrorRates
from daemon.monitoring.alerts.findings import DISK_FULL, HIGH_5XX, MISSING_COPIES, Observation
from mesh.errors import FreecloudError

if TYPE_CHECKING:
    from daemon.api.services import Services
    from daemon.documents.apps import Replica

SHARDS_S = 1.0
"""A long entry can keep the SQL store busy. The shards are then left out of this observation."""


class Observer:
    def __init__(self, services: Services) -> None:
        self._services = services
        limits = services.config.limits
        self._errors = ErrorRates(limits.alert_after_s, limits.alert_5xx_percent)
        self._without_shards_at = -1  # the log index at which there was no sharded table

    async def observe(self) -> Observation:
        seen = Observation()
        await self._check_shards(seen)
        services, state = self._services, self._services.ledger.state
        conditions = self._own_conditions()
        services.own_record.set_conditions(conditions)
        nodes = [self._facts(member, conditions) for member in state.active_members().values()]
        for node in nodes:
            rules.check_node(seen, node)
        if services.ledger.leader is None:
            quorum, names = services.ledger.quorum(), {key: each.name for key, each in state.members.items()}
            voters, reached = ([names.get(each, each) for each in ids] for ids in (quorum.voters, quorum.reached))
            rules.check_quorum(seen, names.get(services.identity.node_id, services.config.name), voters, reached)
        replicas: dict[str, list[Replica]] = defaultdict(list)
        for assignment in state.assignments.values():
            replicas[assignment.app].append(replica_document(services, assignment))
        for app in state.apps.values():
            rules.check_app(seen, state, app, replicas[app.name])
            rules.check_cron(seen, state, app)
        rules.check_errors(seen, state, nodes)
        rules.check_backup(seen, services.backups.problem())
        self._check_files(seen, nodes)
        return seen

    def _facts(self, member: Member, own_conditions: tuple[str, ...]) -> rules.NodeFacts:
        services = self._services
        seen, sleep = observed(services, member.node_id), services.sleep.status(member.node_id)
        state: str = seen.state
        if state != "alive" and sleep is not None and sleep != "awake":
            state = sleep
        record = seen.record
        if record is not None and member.node_id == services.identity.node_id:
            record = replace(record, conditions=own_conditions)
        return rules.NodeFacts(member, state, record, member.node_id in services.ledger.state.hosted)

    def _own_conditions(self) -> tuple[str, ...]:
        services = self._services
        holds = {
            DISK_FULL: services.headroom.is_disk_full() or services.ledger.statistics().read_only,
            rules.LOST_FILES: services.census.lost > 0,
            MISSING_COPIES: services.debts.missing_copies() > 0,
        }
        traffic = services.ingress.accounts.traffic.counts()
        counts = {key: (sum(each.classes), each.classes[-1]) for key, each in traffic.items()}
        serving = {name for name, app in services.ledger.state.apps.items() if rules.should_serve(app)}
        failing = self._errors.update(trio.current_time(), counts, serving)
        return (
            *(code for code, is_true in holds.items() if is_true),
            *(f"{HIGH_5XX}:{app}" for app in sorted(failing)),
        )

    def _check_files(self, seen: Observation, nodes: list[rules.NodeFacts]) -> None:
        short, gaining = rules.count_short_partitions(self._services.ledger.state, nodes)
        has_files = False
        if short or gaining:
            indexes = self._services.files.indexes
            try:
                has_files = any(bucket.objects or bucket.old_versions for bucket in indexes.buckets_at_hand())
                is_known = has_files or not indexes.unavailable()
            except FreecloudError:
                is_known = False
            if not is_known:
                seen.unsure.add((MISSING_COPIES, rules.FILES))
        rules.check_files(seen, nodes, is_short=has_files and short > 0, is_gaining=has_files and gaining > 0)

    async def _check_shards(self, seen: Observation) -> None:
        applied = self._services.ledger.state.applied
        if applied == self._without_shards_at:
            return
        with trio.move_on_after(SHARDS_S), suppress(FreecloudError):  # a damaged store is reported by its owner
            cluster = await self._services.shards.between_entries(self._services)
            if cluster is None:
                self._without_shards_at = applied
            else:
                from daemon.monitoring.alerts.shard_copies import count_short_shards

                unreachable, short = count_short_shards(await cluster.facts())
                rules.check_shards(seen, unreachable=unreachable, short=short)
            return
        seen.unsure |= {(MISSING_COPIES, rules.SHARDS), (MISSING_COPIES, rules.UNREACHABLE_SHARDS)}
