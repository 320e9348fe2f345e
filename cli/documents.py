"""What commands print with `--json` that is no answer of the API; and which document each of them prints.

Only the page about them and the tests load this. A command that makes one of these says so in an annotation, which
costs nothing when it starts.
"""

from __future__ import annotations

from typing import Any, Literal, TypedDict

from daemon.documents import apps, credentials, database, files, nodes, recovery, status, system
from daemon.documents.nodes import Node


class Version(TypedDict):
    """Which program this is."""

    version: str  # of the command; daemons tell theirs
    python: str  # that it runs on


class Completion(TypedDict):
    """A script for a shell."""

    shell: str  # that it is for
    script: str  # to be evaluated by it


class Finding(TypedDict):
    """One thing that the doctor looked at."""

    ok: bool  # false: there is something to do about it
    text: str  # what it is like
    hint: str  # what to do; empty if it is well


class Findings(TypedDict):
    """All that the doctor looked at."""

    findings: list[Finding]  # those of this machine first


class BucketExpiry(TypedDict):
    """What goes by itself in a bucket."""

    name: str  # of the bucket
    expiry: list[files.Expiry]  # the rules in force; each for another prefix


class Downloaded(TypedDict):
    """An object that was written to this machine."""

    key: str  # of the object
    path: str  # of the file


class ObjectContent(TypedDict):
    """An object with its bytes."""

    key: str  # of the object
    content: str  # its bytes, in base64


Action = Literal["upload", "download", "replace", "remove"]


class SyncStep(TypedDict):
    """A file that differed here and in a bucket."""

    action: Action  # what makes them the same
    key: str  # of the object
    path: str  # of the file
    size_bytes: int  # of what is sent, fetched or removed
    done: bool  # false: it would be


class Backup(TypedDict):
    """A SQL database in a file."""

    path: str  # of the file
    tables: int  # that it holds
    rows: int  # of all of them


class MigrationStep(TypedDict):
    """A file that changed the SQL database, once for all."""

    name: str  # of the file
    checksum: str  # SHA-256 of its text; another one is refused from then on
    done: bool  # false: it would be


class DemoNode(Node):
    """A node of the demo at its end."""

    runs: list[str]  # ids of the replicas that are on it
    answers: int  # how many requests these answered


class Demo(TypedDict):
    """How the demo went."""

    killed: str  # name of the leader whose machine was lost
    nodes: list[DemoNode]  # by name, the lost one included
    new_leader_after_s: float  # since it was lost
    replica_moved_after_s: float  # since it was lost
    rows: int  # that went into the database before, and that every node counted alike
    inserted: int  # rows that were acknowledged meanwhile: all are there, none twice
    files: int  # that came back through another node, bit for bit the same
    copies_made_after_s: float  # since it was lost: as many copies of files lie on the others as before
    requests: int  # made meanwhile through the other nodes
    failures: int  # how many of those were not answered


PRINTED: dict[str, Any] = {
    "up": system.Ready,
    "down": system.StopLine,
    "invite": nodes.Invite,
    "join": system.Ready,
    "nodes list": nodes.Nodes,
    "nodes show": nodes.Node,
    "nodes why": nodes.NodeStory,
    "nodes remove": nodes.NodeRemoved,
    "nodes drain": nodes.NodeDraining,
    "nodes drain --wait": nodes.NodeLeaving,
    "nodes label": nodes.NodeLabels,
    "nodes reach": nodes.NodeReached,
    "deploy": apps.DeployLine,
    "deploy --plan": apps.Plan,
    "apps list": apps.Apps,
    "apps show": apps.App,
    "apps why": apps.AppReasons,
    "apps scale": apps.Scaled,
    "apps logs": apps.LogLine,
    "apps rollback": apps.RolledBack,
    "apps remove": apps.AppRemoved,
    "apps exec": apps.ExecLine,
    "storage upload": files.StoredObject,
    "storage download": Downloaded,
    "storage sync": SyncStep,
    "storage ls": files.ObjectPage,
    "storage cat": ObjectContent,
    "storage share": files.Share,
    "storage rm": files.ObjectRemoved,
    "storage versions": files.VersionPage,
    "storage restore": files.ObjectRestored,
    "storage mb": files.BucketChanged,
    "storage rb": files.BucketChanged,
    "storage quota": files.BucketChanged,
    "storage versioning": files.BucketChanged,
    "storage check": files.FilesChecked,
    "storage expire": BucketExpiry,
    "storage rekey": files.Rekeying,
    "storage buckets": files.Buckets,
    "storage status": files.FilesStatus,
    "db query": database.QueryResult,
    "db url": database.DatabaseUrl,
    "db tables": database.QueryResult,
    "db migrate": MigrationStep,
    "db backup": Backup,
    "db restore": Backup,
    "db shell": database.QueryResult,
    "secrets set": credentials.SecretChanged,
    "secrets list": credentials.Secrets,
    "secrets rm": credentials.SecretChanged,
    "status": status.Status,
    "events": system.Event,
    "jobs": system.Jobs,
    "auth tokens list": credentials.Tokens,
    "auth tokens create": credentials.NewToken,
    "auth tokens revoke": credentials.TokenRevoked,
    "doctor": Findings,
    "recover": recovery.Recovered,
    "demo": Demo,
    "version": Version,
    "completion": Completion,
}
"""By command; `up` and `join` print theirs with --detach."""
