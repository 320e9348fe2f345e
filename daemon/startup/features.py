"""The list of a trusted node's features.

Start-up, the router, `status`, backups, and the commands that stop, drain or remove a node all go through it. Its order
is that of the routes in the OpenAPI document, and of the features' warnings in `status`.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from consensus.ledger.features.postgres_records import SECRET as POSTGRES_SECRET
from daemon.accounts import PREFIX as ACCOUNT
from daemon.api.access import certificate, tokens
from daemon.api.accounts import routes as accounts
from daemon.api.apps import (
    app_exec,
    app_logs,
    app_packages,
    apps,
    container_support,
    deploys,
    detection,
    dns,
    domains,
    image_store,
    ingress,
    registries,
    removed,
    secrets,
)
from daemon.api.apps import shares as host_shares
from daemon.api.apps import stop_hooks as app_stops
from daemon.api.backup import backup, backup_schedule
from daemon.api.catalog import routes as catalog
from daemon.api.checkpoints import routes as checkpoints
from daemon.api.cluster import (
    allowances,
    disk,
    groups,
    hosted,
    leaving,
    main_node,
    nodes,
    recovery,
    standalone,
    status,
    stop_check,
    system,
    takeover,
    upgrade,
    wake,
)
from daemon.api.feature import Feature
from daemon.api.files import audit, buckets, cdn, remotes, renames, s3_keys, shares, uploads, versions
from daemon.api.files import stop_hooks as file_stops
from daemon.api.git import routes as git
from daemon.api.monitoring import alerts, audit_log, events, metrics, telemetry
from daemon.api.operations import Operation
from daemon.api.postgres import databases as postgres_databases
from daemon.api.postgres import dumps as postgres_dumps
from daemon.api.postgres import restore as postgres_restore
from daemon.api.postgres import server as postgres_server
from daemon.api.projects import routes as projects
from daemon.api.providers import node_services, provider_tasks, providers, sites, vault
from daemon.api.services import NodeHooks
from daemon.api.sql import csv_import, database, database_moves, db_instances, logins, shards
from daemon.api.sql import history as sql_history
from daemon.api.volumes import routes as volumes
from daemon.apps.dns import PREFIX as DNS_NAME
from daemon.apps.domains.certificates import ACCOUNT_KEY
from daemon.apps.domains.certificates import PREFIX as CERTIFICATE
from daemon.apps.git.service import CREDENTIAL as GIT_CREDENTIAL
from daemon.apps.git.service import FOLLOW as GIT_FOLLOW
from daemon.apps.networks import status as network_status
from daemon.apps.networks.directory import keep_directory
from daemon.apps.projects import CHECKPOINTS_PREFIX as CHECKPOINTS
from daemon.apps.projects import LOCK_PREFIX as PROJECT_LOCK
from daemon.apps.projects import RECORD_PREFIX as PROJECT_RECORD
from daemon.apps.projects import RESTORE_PREFIX as PENDING_RESTORE
from daemon.apps.projects import UNCONFIRMED_PREFIX as UNCONFIRMED_SECRETS
from daemon.apps.projects import UNFINISHED_PREFIX as UNFINISHED_RELEASE
from daemon.backup import MANUAL as MANUAL_BACKUP
from daemon.backup import MARKER as RESTORE_MARKER
from daemon.backup.schedule.messages import RECORD as SCHEDULE
from daemon.backup.secret_kinds import Treatment
from daemon.base.clock import wall_ms
from daemon.dashboard import sign_in_api
from daemon.deploys.checkpoints import upkeep
from daemon.deploys.job_records import PREFIX as DEPLOY_RECORD
from daemon.deploys.processes.unfinished import finish_releases
from daemon.deploys.removed import PREFIX as REMOVED_APP
from daemon.deploys.removed.expiry import expire_records
from daemon.deploys.url_restarts import follow_urls
from daemon.edge.hosted.notices import hosted_warnings, removal_notices
from daemon.edge.quota.counter import TrafficCounter
from daemon.edge.quota.documents import quota_warnings
from daemon.edge.sleep.documents import sleep_warnings
from daemon.files.cdn.messages import PREFIX as PUBLIC_BUCKET
from daemon.files.remotes.messages import RECORD as REMOTES
from daemon.files.s3 import USER_KEY
from daemon.monitoring.events.replica_events import shortage_warnings, watch_replicas
from daemon.monitoring.export.messages import RECORD as DESTINATIONS
from daemon.providers.keeper import RESTORED_LOGIN
from daemon.secrets.bucket_keys import PREFIX as BUCKET_DATA_KEY
from daemon.secrets.earlier_values import EARLIER_SECRETS
from daemon.secrets.registry_logins import PREFIX as REGISTRY_LOGIN
from daemon.sql.history import PROBLEM as SQL_HISTORY_PROBLEM
from daemon.sql.sql_salt import NAME as SQL_SALT
from query.catalog.definitions import INSTANCE_SECRET
from scheduler.manifest.app_secrets import APP_SECRETS
from scheduler.manifest.manifest import BUCKET_KEY, DATABASE, DIRECT

# In each function below, `s` is the node's `Services`.
FEATURES = (
    Feature("members", (*status.OPERATIONS, *nodes.OPERATIONS), node_hooks=lambda _: stop_check.NODE_HOOKS),
    Feature(
        "main node",
        main_node.OPERATIONS,
        warnings={"the main node": main_node.status_warnings},
        extend_status=main_node.extend_status,
    ),
    Feature(
        "traffic allowances",
        allowances.OPERATIONS,
        tasks={"traffic counts": lambda s: TrafficCounter(s.ledger, s.peers, s.change_signal).run},
        warnings={"traffic allowances": lambda s: quota_warnings(s.ledger.state)},
    ),
    Feature("upgrades", extend_status=upgrade.add_status),
    Feature("drains and removals", leaving.OPERATIONS),
    Feature(
        "untrusted and hosted nodes",
        hosted.OPERATIONS,
        tasks={"untrusted nodes": lambda s: s.untrusted_peers.run},
        warnings={"hosted nodes": lambda s: hosted_warnings(s.ledger.state, s.ledger.quorum().voters)},
        node_hooks=lambda _: NodeHooks(removal_notices=lambda s, member: removal_notices(s.ledger.state, member)),
    ),
    Feature("standalone nodes", standalone.OPERATIONS, warnings={"standalone nodes": standalone.status_warnings}),
    Feature(
        "sleeping nodes",
        wake.OPERATIONS,
        tasks={"sleep": lambda s: s.sleep.run},
        warnings={"sleeping nodes": lambda s: sleep_warnings(s.ledger.state, s.sleep)},
    ),
    Feature("services at providers", (*node_services.OPERATIONS, *providers.OPERATIONS)),
    Feature(
        "apps",
        (*detection.OPERATIONS, *apps.OPERATIONS, *deploys.OPERATIONS),
        app_tasks={
            "replica events": lambda s: partial(watch_replicas, s.views.view, s.change_signal.reader(), s.events.add),
            "app URLs": lambda s: partial(follow_urls, s),
            "source copies": lambda s: partial(
                s.scheduler.settle_debts, s.change_signal.reader(), s.checkpoints.bundles
            ),
            "source mirror": lambda s: partial(s.scheduler.mirror_sources, s.change_signal.reader()),
        },
        warnings={
            "replicas": lambda s: shortage_warnings(s.events.kept(), wall_ms()),
            "sources": lambda s: s.scheduler.warnings(),
            "apps' databases": lambda s: s.app_databases.empty.values(),
        },
        node_hooks=lambda _: app_stops.NODE_HOOKS,
        backup="daemon.backup.rules.apps",
    ),
    Feature(
        "deploys",
        tasks={
            "interrupted deploys": lambda s: s.deploys.run,
            "processes of apps": lambda s: partial(finish_releases, s),
        },
        secret_kinds={
            DEPLOY_RECORD: Treatment.LEFT_OUT,  # it names a node of this mesh
            UNFINISHED_RELEASE: Treatment.AFTER_APPS,
        },
    ),
    Feature(
        "removed apps",
        removed.OPERATIONS,
        warnings={"removed apps": removed.status_warnings},
        tasks={"removed apps": lambda s: partial(expire_records, s)},
        secret_kinds={REMOVED_APP: Treatment.AFTER_APPS},
    ),
    Feature("published ports", app_tasks={"published ports": lambda s: s.ports.run}),
    Feature(
        "networks",
        app_tasks={"networks": lambda s: partial(keep_directory, s)},
        warnings={"networks": network_status.status_warnings},
        extend_status=network_status.add_status,
    ),
    Feature("autoscaling", app_tasks={"autoscaling": lambda s: s.autoscaling.run}),
    Feature(
        "Git",
        git.OPERATIONS,
        tasks={"Git": lambda s: partial(s.git.run, s.deploys.branch_deployer)},
        warnings={"followed branches": lambda s: s.git.warnings()},
        secret_kinds={
            GIT_CREDENTIAL: Treatment.BEFORE_APPS,
            GIT_FOLLOW: Treatment.AFTER_APPS,  # it names its mesh, and so is paused in another
        },
    ),
    Feature(
        "compose projects",
        projects.OPERATIONS,
        secret_kinds={
            PROJECT_LOCK: Treatment.LEFT_OUT,  # it lasts only as long as a deploy
            PROJECT_RECORD: Treatment.AFTER_APPS,
        },
    ),
    Feature(
        "checkpoints",
        checkpoints.OPERATIONS,
        tasks={"checkpoints": lambda s: partial(upkeep.keep_checkpoints, s)},
        warnings={"checkpoints": upkeep.status_warnings},
        secret_kinds={
            CHECKPOINTS: Treatment.LEFT_OUT,  # they name snapshots, and a backup has only the newest content
            PENDING_RESTORE: Treatment.LEFT_OUT,
            UNCONFIRMED_SECRETS: Treatment.AFTER_APPS,
        },
    ),
    Feature("the catalog", catalog.OPERATIONS),  # an installation is a project, and a backup has its apps
    Feature("sites", sites.OPERATIONS, backup="daemon.backup.rules.sites"),
    Feature("app logs", app_logs.OPERATIONS),
    Feature("packages", app_packages.OPERATIONS, backup="daemon.backup.rules.packages"),
    Feature("commands in replicas", app_exec.OPERATIONS),
    Feature("the ingress", ingress.OPERATIONS, extend_status=ingress.add_debug_pages),
    Feature("the front", extend_status=lambda s, status: s.front.add_status(status) if s.front else None),
    Feature(
        "domains",  # its task starts with the ingress, which needs the certificates
        domains.OPERATIONS,
        secret_kinds={
            ACCOUNT_KEY: Treatment.BEFORE_APPS,
            CERTIFICATE: Treatment.AFTER_APPS,  # the leader deletes a certificate that no domain needs
        },
        backup="daemon.backup.rules.domains",
    ),
    Feature(
        "DNS records",
        dns.OPERATIONS,
        tasks={"DNS records": lambda s: s.dns.run},
        warnings={"DNS records": lambda s: s.dns.warnings()},
        secret_kinds={DNS_NAME: Treatment.BEFORE_APPS},  # it names its mesh, and so is paused in another
    ),
    Feature(
        "volumes",
        volumes.OPERATIONS,
        tasks={"volumes": lambda s: s.volumes.run, "replicated volumes": lambda s: s.volumes.run_replication},
        warnings={"volumes": volumes.status_warnings},
        node_hooks=volumes.node_hooks,
        backup="daemon.backup.rules.volumes",
    ),
    Feature(
        "shared folders",  # a backup names the folders that apps mount, and holds neither them nor the shares
        host_shares.OPERATIONS,
        warnings={"shared folders": host_shares.status_warnings},
        node_hooks=host_shares.node_hooks,
    ),
    Feature(
        "containers",
        (*image_store.OPERATIONS, *container_support.OPERATIONS),
        tasks={"image cleanup": lambda s: s.images.run},
        warnings={"images": lambda s: s.images.warnings()},
        backup="daemon.backup.rules.images",
    ),
    Feature(
        "secrets",
        secrets.OPERATIONS,
        secret_kinds={APP_SECRETS: Treatment.BEFORE_APPS, EARLIER_SECRETS: Treatment.BEFORE_APPS},
        backup="daemon.backup.rules.secrets",
    ),
    Feature("registries", registries.OPERATIONS, secret_kinds={REGISTRY_LOGIN: Treatment.BEFORE_APPS}),
    Feature(
        "the vault",
        (*vault.OPERATIONS, *provider_tasks.OPERATIONS),
        tasks={"keeper": lambda s: s.keeper.run},
        warnings={"provider logins": lambda s: s.keeper.warnings()},
        secret_kinds={RESTORED_LOGIN: Treatment.LEFT_OUT},  # each restore sets these again
        backup="daemon.backup.rules.vault",
    ),
    Feature(
        "files",
        (*buckets.OPERATIONS, *audit.OPERATIONS),
        tasks={"extra copies of files": lambda s: partial(s.mirror_files, s.leaders_clock.now_ms)},
        warnings={"files": audit.status_warnings},
        node_hooks=lambda _: file_stops.NODE_HOOKS,
        secret_kinds={BUCKET_DATA_KEY: Treatment.LEFT_OUT},  # restored files are encrypted under new keys
        backup="daemon.backup.rules.system_buckets",
    ),
    Feature(
        "remotes",
        remotes.OPERATIONS,
        tasks={"remotes": lambda s: s.remotes.run},
        warnings={"remotes": lambda s: s.remotes.warnings()},
        secret_kinds={REMOTES: Treatment.CONVERTED},
        backup="daemon.backup.rules.remotes",
    ),
    Feature(
        "scheduled backups",
        backup_schedule.OPERATIONS,
        tasks={"backups": lambda s: s.backups.run},
        warnings={"backups": lambda s: s.backups.warnings()},
        extend_status=backup_schedule.extend_status,
        node_hooks=lambda _: NodeHooks(removal_notices=lambda s, member: s.backups.removal_notices(member)),
        secret_kinds={SCHEDULE: Treatment.CONVERTED, MANUAL_BACKUP: Treatment.LEFT_OUT},
        backup="daemon.backup.rules.schedule",
    ),
    Feature("versions, renames and uploads", (*versions.OPERATIONS, *renames.OPERATIONS, *uploads.OPERATIONS)),
    Feature("index groups", groups.OPERATIONS, warnings={"index groups": groups.status_warnings}),
    Feature("share links", shares.OPERATIONS, backup="daemon.backup.rules.share_links"),
    Feature(
        "public buckets",
        cdn.OPERATIONS,
        tasks={"CDN": lambda s: s.cdn.run},
        warnings={"CDNs": lambda s: s.cdn.warnings()},
        secret_kinds={PUBLIC_BUCKET: Treatment.CONVERTED},
        backup="daemon.backup.rules.public_buckets",
    ),
    Feature(
        "S3",
        s3_keys.OPERATIONS,
        secret_kinds={BUCKET_KEY: Treatment.BEFORE_APPS, USER_KEY: Treatment.BEFORE_APPS},
        backup="daemon.backup.rules.s3_keys",
    ),
    Feature(
        "SQL",
        (*database.OPERATIONS, *logins.OPERATIONS, *csv_import.OPERATIONS),
        warnings={"the SQL database": database.status_warnings},
        secret_kinds={
            DATABASE: Treatment.BEFORE_APPS,
            SQL_SALT: Treatment.LEFT_OUT,  # each mesh makes its own
        },
    ),
    Feature(
        "the SQL history",  # a backup has the present tables, and a restored mesh begins a history of its own
        sql_history.OPERATIONS,
        tasks={"SQL history": lambda s: s.sql_history.run},
        warnings={"the SQL history": lambda s: s.sql_history.warnings()},
        secret_kinds={SQL_HISTORY_PROBLEM: Treatment.LEFT_OUT},
    ),
    Feature(
        "attached servers",
        db_instances.OPERATIONS,
        secret_kinds={INSTANCE_SECRET: Treatment.CONVERTED, DIRECT: Treatment.CONVERTED},
        backup="daemon.backup.rules.attached_servers",
    ),
    Feature(
        "PostgreSQL",
        (
            *database_moves.OPERATIONS,
            *postgres_server.OPERATIONS,
            *postgres_databases.OPERATIONS,
            *postgres_dumps.OPERATIONS,
            *postgres_restore.OPERATIONS,
        ),
        tasks={
            "PostgreSQL": lambda s: s.postgres.run,
            "postgres-repair": lambda s: partial(s.postgres.repair, s.instances, s.app_databases),
        },
        warnings={"PostgreSQL": postgres_server.status_warnings},
        extend_status=postgres_server.add_notice,
        node_hooks=postgres_server.node_hooks,
        secret_kinds={POSTGRES_SECRET: Treatment.LEFT_OUT},  # a restore creates a new server
        backup="daemon.backup.rules.postgres",
    ),
    Feature(
        "shards",
        shards.OPERATIONS,
        tasks={"shards": lambda s: s.shards.run},
        warnings={"shards": lambda s: s.shards.warnings()},
        node_hooks=lambda _: shards.NODE_HOOKS,
    ),
    Feature("the API's certificate", certificate.OPERATIONS, warnings={"API TLS": lambda s: s.api_tls.warnings()}),
    Feature("API tokens", tokens.OPERATIONS, backup="daemon.backup.rules.tokens"),
    Feature("accounts", accounts.OPERATIONS, secret_kinds={ACCOUNT: Treatment.BEFORE_APPS}),
    Feature("the dashboard", sign_in_api.OPERATIONS),
    Feature("disk use", disk.OPERATIONS, warnings={"data move": disk.move_warnings}),
    Feature("events", events.OPERATIONS),
    Feature(
        "the audit log",
        audit_log.OPERATIONS,
        tasks={"audit log": lambda s: s.audit.run, "copies of the audit log": lambda s: s.audit.copies.run},
        warnings={"the audit log": lambda s: s.audit.warnings()},
        backup="daemon.backup.rules.audit",
    ),
    Feature("metrics", metrics.OPERATIONS, tasks={"metrics": lambda s: s.metrics.run}),
    Feature(
        "alerts",
        alerts.OPERATIONS,
        tasks={"alerts": lambda s: s.alerts.run},
        warnings={"certificates and snapshots": lambda s: s.alerts.warnings()},
        extend_status=alerts.add_open_alerts,
    ),
    Feature(
        "telemetry",
        telemetry.OPERATIONS,
        tasks={"export": lambda s: s.exports.run},
        warnings={"telemetry": lambda s: s.exports.warnings()},
        secret_kinds={DESTINATIONS: Treatment.AFTER_APPS},
        backup="daemon.backup.rules.telemetry",
    ),
    Feature("stopping and recovery", (*system.OPERATIONS, *stop_check.OPERATIONS, *recovery.OPERATIONS)),
    Feature(
        "takeovers",
        takeover.OPERATIONS,
        tasks={
            "sync times": lambda s: s.sync_times.run,
            "set-aside changes": lambda s: partial(takeover.publish_set_aside, s),
        },
        warnings={"takeovers": takeover.status_warnings},
    ),
    Feature(
        "backups",
        backup.OPERATIONS,
        warnings={"a restore": lambda s: backup.restore_warnings(s.ledger.state)},
        secret_kinds={RESTORE_MARKER: Treatment.LEFT_OUT},
        backup="daemon.backup.rules.old_nodes",
    ),
)

OPERATIONS: tuple[Operation[Any], ...] = tuple(each for feature in FEATURES for each in feature.operations)
