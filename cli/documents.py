"""JSON output of the CLI only; also the schema that each command prints.

Only the reference page's generator and the tests load this module. Commands use its types only in annotations, which
adds no startup time.
"""

from __future__ import annotations

from typing import Any, Literal, NotRequired, TypedDict

from daemon.documents import (
    accounts,
    alerts,
    apps,
    audit,
    backup,
    backup_schedule,
    catalog,
    cdn,
    checkpoints,
    copies,
    credentials,
    database,
    database_moves,
    db_instances,
    detection,
    disk,
    dns,
    domains,
    files,
    git,
    hosted,
    image_store,
    ingress,
    logins,
    metrics,
    nodes,
    packages,
    postgres,
    postgres_databases,
    postgres_restore,
    projects,
    provider_tasks,
    recovery,
    registries,
    remotes,
    removed_apps,
    s3,
    shards,
    shares,
    sql_history,
    status,
    system,
    telemetry,
    uploads,
    vault,
    volumes,
)
from daemon.documents.nodes import Node


class Version(TypedDict):
    """The CLI's version."""

    version: str  # of the CLI; a daemon may run another
    python: str  # Python version


class MachineAdded(TypedDict):
    """A machine that was added or upgraded over SSH."""

    node: Node  # its node
    joined: bool  # false if it was a member already and was restarted
    service: bool  # whether systemd runs it; otherwise it does not start after a reboot
    home: str  # state directory on that machine
    command: str  # path of `freecloud` on that machine
    notices: list[str]  # what the user should know or do, one sentence each


class UpgradedNode(TypedDict):
    """A node that `upgrade` has reached."""

    name: str  # node name
    version: str  # version that it runs now
    changed: bool  # false if there was nothing to do


class SkippedNode(TypedDict):
    """A node that `upgrade` has not reached."""

    name: str  # node name
    version: str | None  # version that it last reported
    hosted: bool  # whether it is a container that was added with `nodes add`
    blocks: bool  # whether the upgrade stays unfinished because of it
    advice: str  # how to upgrade it


class MeshUpgraded(TypedDict):
    """The outcome of `upgrade`, unless the new version has failed."""

    state: Literal["finished", "held", "undone"]  # held: the upgraded nodes keep their old level, and can return
    feature_level: int | None  # of the mesh; null if no trusted node was reached
    nodes: list[UpgradedNode]  # sorted by name
    skipped: list[SkippedNode]  # sorted by name
    failed_logins: list[str]  # the error for each machine that could not be used
    notices: list[str]  # what the user should know or do, one sentence each


class Proxy(TypedDict):
    """A local port that leads to an app, for as long as the command runs."""

    app: str  # app name
    port: int  # the app's port
    address: str  # HOST:PORT on this machine


class CatalogProgram(TypedDict):
    """An entry of the catalog, the program that is installed under that name, or both."""

    entry: catalog.CatalogEntryFiles | None  # null if the catalog has none for it
    installation: catalog.Installation | None  # null if no program has this name


class Completion(TypedDict):
    """A shell completion script."""

    shell: str  # shell name
    script: str  # script to evaluate


class Finding(TypedDict):
    """The result of one `freecloud doctor` check of a node."""

    ok: bool  # whether the check passed
    text: str  # what was found
    hint: str  # what to do; empty if the check passed
    is_warning: NotRequired[bool]  # true if the check passed, but its text needs attention
    command: NotRequired[str]  # shell command that installs or fixes what containers need; also given with a note


class Findings(TypedDict):
    """The results of all diagnostic checks of a node."""

    findings: list[Finding]  # local checks first


class ServiceUnit(TypedDict):
    """A preview of the systemd unit file that would run the node."""

    path: str  # where it would be installed
    text: str  # content of the unit file


class DiskMoved(TypedDict):
    """The place of a node's volumes, files and PostgreSQL after a move."""

    directory: str  # the data directory, or the state directory
    warnings: list[str]  # what is left to do


class ServiceRemoved(TypedDict):
    """A systemd service that was removed."""

    unit: str  # name of the unit
    path: str  # path of the unit file
    user: bool  # whether it is a user unit
    home: str  # state directory of the node


class ServiceInstalled(TypedDict):
    """A systemd service that is running."""

    unit: str  # name of the unit
    path: str  # path of the unit file
    user: bool  # whether it is a user unit
    home: str  # state directory of the node
    addresses: status.Addresses  # listening addresses of the node


class BucketExpiry(TypedDict):
    """A bucket's expiry rules."""

    name: str  # bucket name
    expiry: list[files.Expiry]  # one rule per prefix


class Downloaded(TypedDict):
    """A downloaded object."""

    key: str  # object key
    path: str  # local path


class VolumeExtracted(TypedDict):
    """The files that were copied out of a replicated volume's store."""

    path: str  # Folder that was written
    files: int  # Number of files, without folders
    size_bytes: int  # Their total size
    problems: list[str]  # What is damaged or missing in the copy, one sentence each; at most 1,000
    problem_count: int  # Number of all problems


class VolumeExported(TypedDict):
    """A volume that was saved as a tar archive."""

    app: str  # app name
    name: str  # volume name
    snapshot: int | None  # number of the snapshot; null for a set-aside folder
    path: str  # local path
    size_bytes: int  # size of the archive


class SnapshotFileSaved(TypedDict):
    """A file or folder that was saved from the snapshot of a volume."""

    app: str  # app name
    volume: str  # volume name
    snapshot: int  # number of the snapshot
    output: str  # local path
    skipped: int  # number of a folder's entries that were left out, such as links that lead out of it


class FilesRestored(TypedDict):
    """The result of restoring a version, a file or a folder."""

    bucket: str  # Bucket name
    key: str  # The key or folder that was named
    version: NotRequired[str]  # Id of the version that was restored; only with --version
    files: NotRequired[int]  # Number of files that were restored, or would be; only without --version
    size_bytes: NotRequired[int]  # Their total size


class ObjectContent(TypedDict):
    """An object and its content."""

    key: str  # object key
    content: str  # base64-encoded content


Action = Literal["upload", "download", "replace", "remove"]


class SyncStep(TypedDict):
    """One change made while syncing a local folder with a bucket."""

    action: Action  # the change
    key: str  # object key
    path: str  # local path
    size_bytes: int  # size of the file or object
    done: bool  # false in a dry run
    replaces_newer: NotRequired[bool]  # true if --down replaces or deletes a file with local changes; otherwise absent


class Backup(TypedDict):
    """A backup of the SQL database."""

    path: str  # local path
    tables: int  # number of tables
    rows: int  # total number of rows


class BackupExtract(TypedDict):
    """A table, database, file or folder that was copied out of an archive."""

    location: str  # File or URL of the archive
    created_at: str  # Start of the backup (ISO 8601, UTC)
    output: str  # File or folder that was written
    counts: dict[str, int]  # Totals: tables and rows, or files, bytes and skipped
    warnings: list[str]  # Anything that was left out or needs attention, one sentence each


class BackupArchive(TypedDict):
    """A backup archive in a folder or under an S3 prefix, with the facts that its file name gives."""

    name: str  # Its file name
    location: str  # Its path or URL
    mesh: str | None  # Start of the mesh's id; null if the user chose the name
    created_at: str | None  # Start of the backup (ISO 8601, UTC); null if the user chose the name
    size_bytes: int  # Its size
    scheduled: bool  # Whether the schedule made it, and will delete it
    incomplete: bool  # Whether the schedule has flagged it as lacking something
    incremental: bool  # Whether it is a snapshot in a restic repository
    added_bytes: int | None  # Space that it added to that repository; null for an archive


class BackupRemoved(TypedDict):
    """An incremental backup that was deleted."""

    location: str  # Its path or URL


class BackupArchives(TypedDict):
    """The backup archives in a folder or under an S3 prefix."""

    archives: list[BackupArchive]  # Oldest first


class MigrationStep(TypedDict):
    """One SQL migration file that was applied, or that a dry run would apply."""

    name: str  # file name
    checksum: str  # SHA-256 of its text, which must not change once applied
    done: bool  # false in a dry run


class DemoNode(Node):
    """A node at the end of the demo."""

    runs: list[str]  # ids of its replicas
    answers: int  # requests that those replicas served


class Demo(TypedDict):
    """The result of the demo."""

    killed: str  # name of the leader that was killed
    nodes: list[DemoNode]  # sorted by name, including the killed node
    new_leader_after_s: float  # time from the kill to a new leader
    replica_moved_after_s: float  # time from the kill to a replacement replica
    rows: int  # rows loaded before the kill
    inserted: int  # rows inserted during the failover, each found exactly once
    files: int  # files downloaded intact through another node
    copies_made_after_s: float  # time from the kill until the missing copies were recreated
    sharded_rows: int  # rows of the sharded table, all read back after the kill
    sharded_rows_on_killed: int  # how many of those had a copy on the killed node
    shards_copied_after_s: float  # time from the kill until every shard had three copies again
    requests: int  # app requests sent during the failover
    failures: int  # how many of those failed


class RememberedMesh(TypedDict):
    """A mesh at which the CLI has signed in."""

    name: str  # Name for `--mesh`
    url: str  # URL that was given at sign-in
    user: str  # Name of the account
    expires_at: str  # Expiry time of the session (ISO 8601, UTC)
    addresses: list[str]  # URLs of its nodes, in the order in which they are tried


class RememberedMeshes(TypedDict):
    """All meshes that the CLI remembers."""

    meshes: list[RememberedMesh]  # Sorted by name


class MeshForgotten(TypedDict):
    """The result of signing out of a mesh."""

    name: str  # Name that it had
    session_ended: bool  # False if no node confirmed it, so that the session may stay valid until it expires


PRINTED: dict[str, Any] = {
    "up": system.Ready,
    "down": system.StopLine,
    "service install": ServiceInstalled,
    "service install --print": ServiceUnit,
    "service uninstall": ServiceRemoved,
    "invite": nodes.Invite,
    "join": system.Ready,
    "nodes list": nodes.Nodes,
    "nodes show": nodes.Node,
    "nodes why": nodes.NodeStory,
    "nodes links": nodes.Links,
    "nodes remove": hosted.NodeDeleted,
    "nodes replace": recovery.Replacement,
    "nodes replace --plan": recovery.ReplacementPlan,
    "nodes drain": nodes.NodeDraining,
    "nodes drain --wait": nodes.NodeLeaving,
    "nodes main": status.MainNode,
    "nodes set": nodes.NodeRole,
    "nodes set --traffic-allowance": nodes.Node,
    "nodes label": nodes.NodeLabels,
    "nodes reach": nodes.NodeReached,
    "nodes keepalived": ingress.Keepalived,
    "nodes wake": nodes.Node,
    "nodes add --provider manual": hosted.HostedVariables,
    "nodes add --ssh": MachineAdded,
    "upgrade": MeshUpgraded,
    "nodes add": hosted.NodeAdded,
    "nodes refresh": hosted.HostedVariables,
    "nodes standalone": hosted.Standalone,
    "init": detection.Detection,
    "deploy": apps.DeployLine,
    "deploy --plan": apps.Plan,
    "deploy --provider": apps.SiteLine,
    "deploy --compose": projects.ProjectLine,
    "deploy --compose --plan": projects.ProjectPlan,
    "apps list": apps.Apps,
    "apps show": apps.App,
    "apps show SITE": apps.PublishedApp,
    "apps why": apps.AppReasons,
    "apps scale": apps.Scaled,
    "apps logs": apps.LogLine,
    "apps logs --requests": ingress.RequestLine,
    "apps rollback": apps.RolledBack,
    "apps restart": apps.RestartLine,
    "apps set": apps.DeployLine,
    "apps set --plan": apps.SettingsPlan,
    "apps unset": apps.DeployLine,
    "apps packages": packages.AppPackages,
    "apps releases": apps.Releases,
    "apps stop": apps.AppStopped,
    "apps start": apps.DeployLine,
    "apps runs": apps.Runs,
    "apps remove": apps.AppRemoved,
    "apps remove --provider": apps.SiteRemoved,
    "apps removed": removed_apps.RemovedApps,
    "apps purge": removed_apps.AppsPurged,
    "apps history": checkpoints.AppHistory,
    "apps checkpoint": projects.ProjectLine,
    "apps restore": projects.ProjectLine,
    "apps restore --dry-run": projects.ProjectRollback,
    "apps clone": projects.ProjectLine,
    "apps clone --dry-run": checkpoints.ClonePlan,
    "apps rename": projects.ProjectLine,
    "apps rename --dry-run": checkpoints.ClonePlan,
    "apps cp": copies.FilesCopied,
    "apps exec": apps.ExecLine,
    "catalog list": catalog.Catalog,
    "catalog show": CatalogProgram,
    "catalog install": catalog.CatalogLine,
    "catalog update": catalog.CatalogLine,
    "catalog update --plan": catalog.CatalogUpdate,
    "catalog password": catalog.InstallationPassword,
    "projects list": projects.Projects,
    "projects show": projects.Project,
    "projects logs": projects.ProjectLogLine,
    "projects stop": projects.ProjectLine,
    "projects start": projects.ProjectLine,
    "projects restart": projects.ProjectLine,
    "projects rollback": projects.ProjectLine,
    "projects rollback --dry-run": projects.ProjectRollback,
    "projects rm": projects.ProjectRemoved,
    "disk": disk.DiskUsage,
    "disk prune": disk.DiskPruned,
    "disk move": DiskMoved,
    "images list": image_store.StoredImages,
    "images prune": image_store.ImagesPruned,
    "volumes list": volumes.Volumes,
    "volumes snapshots": volumes.VolumeSnapshots,
    "volumes snapshot": volumes.VolumeProgress,
    "volumes restore": volumes.VolumeProgress,
    "volumes files": volumes.SnapshotFiles,
    "volumes files --output": SnapshotFileSaved,
    "volumes export": VolumeExported,
    "volumes extract": VolumeExtracted,
    "volumes import": volumes.VolumeProgress,
    "volumes move": volumes.VolumeProgress,
    "volumes cancel": volumes.VolumeOperation,
    "volumes recover": volumes.VolumeProgress,
    "volumes rm": volumes.VolumesRemoved,
    "telemetry add": telemetry.DestinationChanged,
    "telemetry list": telemetry.Destinations,
    "telemetry test": telemetry.ExportTests,
    "telemetry rm": telemetry.DestinationChanged,
    "dns add": dns.DnsAdded,
    "dns list": dns.DnsNames,
    "dns remove": dns.DnsRemoved,
    "domains add": domains.Domain,
    "domains list": domains.Domains,
    "domains remove": domains.DomainRemoved,
    "domains retry": domains.Domain,
    "storage upload": files.StoredObject,
    "storage download": Downloaded,
    "storage sync": SyncStep,
    "storage ls": files.ObjectPage,
    "storage cat": ObjectContent,
    "storage share": files.Share,
    "storage shares": files.SharePage,
    "storage unshare": files.ShareEnded,
    "storage mv": files.RenameProgress,
    "storage rm": files.ObjectRemoved,
    "storage uploads": uploads.UploadPage,
    "storage versions": files.VersionPage,
    "storage restore": FilesRestored,
    "storage purge-old": files.OldCopiesProgress,
    "storage old-copies": files.BucketChanged,
    "storage mb": files.BucketChanged,
    "storage rb": files.BucketChanged,
    "storage quota": files.BucketChanged,
    "storage versioning": files.BucketChanged,
    "storage min-copies": files.BucketChanged,
    "storage check": files.FilesChecked,
    "storage expire": BucketExpiry,
    "storage remote add": remotes.Remote,
    "storage remote list": remotes.Remotes,
    "storage remote cap": remotes.RemoteSettings,
    "storage remote rotate": remotes.Remote,
    "storage remote remove": remotes.RemoteRemoved,
    "storage rekey": files.Rekeying,
    "storage keys create": s3.NewS3Key,
    "storage keys list": s3.S3Keys,
    "storage keys rm": s3.S3KeyRemoved,
    "storage keys certificate": s3.S3Endpoint,
    "storage public": cdn.PublicBuckets,
    "storage public BUCKET": cdn.PublicBucket,
    "storage cdn": cdn.BucketCdn,
    "storage purge": cdn.PurgeResult,
    "storage buckets": files.Buckets,
    "storage status": files.FilesStatus,
    "db query": database.QueryResult,
    "db url": database.DatabaseUrl,
    "db tables": database.QueryResult,
    "db migrate": MigrationStep,
    "db backup": Backup,
    "db restore": Backup,
    "db import": database.Imported,
    "db shell": database.QueryResult,
    "db history": sql_history.HistoryPoints,
    "db history tables": sql_history.HistoryTables,
    "db history restore": sql_history.HistoryRestoreStep,
    "db history save": sql_history.SavedPoint,
    "db attach": db_instances.InstanceAttached,
    "db attach --allow-direct": db_instances.DirectAccess,
    "db detach": db_instances.InstanceDetached,
    "db postgres": postgres.PostgresStatus,
    "db postgres status": postgres.PostgresStatus,
    "db postgres switchover": postgres.PostgresProgress,
    "db postgres settings": postgres.PostgresSettings,
    "db postgres set": postgres.PostgresProgress,
    "db postgres upgrade": postgres.PostgresProgress,
    "db postgres logs": postgres.PostgresLog,
    "db postgres recover": postgres.PostgresProgress,
    "db postgres discard": postgres.PostgresDiscarded,
    "db postgres destroy": postgres.PostgresDestroyed,
    "db postgres restore": postgres_restore.PostgresRestore,
    "db postgres clone": postgres.PostgresProgress,
    "db postgres create": postgres_databases.PostgresDatabaseCreated,
    "db postgres list": postgres_databases.PostgresDatabases,
    "db postgres drop": postgres_databases.PostgresDatabaseDropped,
    "db move": database_moves.PostgresMoveResult,
    "db move --cancel": database_moves.PostgresMoveCancelled,
    "db instances": db_instances.DbInstances,
    "db shards": shards.Shards,
    "db shards pin": shards.ShardPinned,
    "db shards unpin": shards.ShardPinned,
    "db shards forget": shards.ShardsForgotten,
    "backup create": backup.MeshBackup,
    "backup verify": backup.MeshBackup,
    "backup restore": backup.MeshBackup,
    "backup extract": BackupExtract,
    "backup list": BackupArchives,
    "backup remove": BackupRemoved,
    "backup schedule set": backup_schedule.BackupScheduleState,
    "backup schedule change": backup_schedule.BackupScheduleState,
    "backup schedule show": backup_schedule.BackupScheduleState,
    "backup schedule run": backup_schedule.BackupScheduleState,
    "backup schedule resume": backup_schedule.BackupScheduleState,
    "backup schedule remove": backup_schedule.BackupScheduleState,
    "git list": git.GitOverview,
    "git show": git.FollowedBranch,
    "git deploy": apps.DeployLine,
    "git pause": git.FollowedBranch,
    "git resume": git.FollowedBranch,
    "git set": git.FollowedBranch,
    "git unfollow": git.Unfollowed,
    "git login": git.GitCredential,
    "git key": git.GitCredential,
    "git logout": git.GitCredentialRemoved,
    "shares add": shares.HostShare,
    "shares list": shares.HostShares,
    "shares remove": shares.HostShare,
    "registry login": registries.RegistryLoggedIn,
    "registry logout": registries.RegistryLoggedOut,
    "registry list": registries.RegistryLogins,
    "secrets set": credentials.SecretChanged,
    "secrets list": credentials.Secrets,
    "secrets discard": credentials.SecretsDiscarded,
    "secrets confirm": checkpoints.AppHistory,
    "secrets rm": credentials.SecretChanged,
    "status": status.Status,
    "alerts": alerts.Alerts,
    "top": metrics.Top,
    "audit": audit.AuditEntries,
    "events": system.Event,
    "jobs": system.Jobs,
    "health": system.Health,
    "health --can-stop": system.StopCheck,
    "auth login": logins.LoggedIn,
    "auth logout": logins.LoggedOut,
    "auth status": logins.LoginChecks,
    "auth login --mesh": RememberedMesh,
    "auth logout --mesh": MeshForgotten,
    "auth status --mesh": RememberedMesh,
    "auth meshes": RememberedMeshes,
    "users add": accounts.UserLink,
    "users list": accounts.Users,
    "users remove": accounts.UserChanged,
    "users reset": accounts.UserLink,
    "users sessions": accounts.OwnAccount,
    "users end-session": credentials.TokenRevoked,
    "auth tokens list": credentials.Tokens,
    "auth tokens create": credentials.NewToken,
    "auth tokens revoke": credentials.TokenRevoked,
    "vault init": vault.VaultStatus,
    "vault list": vault.VaultStatus,
    "vault unlock": vault.VaultLock,
    "vault lock": vault.VaultLock,
    "vault rotate": provider_tasks.Rotations,
    "vault allow": vault.VaultStatus,
    "vault disallow": vault.VaultStatus,
    "vault passphrase": vault.VaultStatus,
    "vault reset": vault.VaultStatus,
    "proxy": Proxy,
    "dashboard": credentials.SignInLink,
    "doctor": Findings,
    "recover": recovery.Recovered,
    "demo": Demo,
    "version": Version,
    "completion": Completion,
}
"""By command; `up` and `join` print theirs with --detach. SITE is an app that exists only at providers."""
