"""The kinds of data in a state directory, by path and by system bucket."""

from __future__ import annotations

from daemon.apps.images import BUCKET as IMAGES

FILES, CACHES = "files", "caches"

PATHS = {
    "": "other",
    "chunks": FILES,
    "volumes": "volumes",
    "volumes/*/.state": "volume-mirrors",
    "volumes/*/.jobs": "volume-mirrors",
    "postgres": "postgres",
    "postgres/server.log*": "logs",
    "parts/sql*": "sql",
    "shards": "sql",
    "sql": "sql",
    "containers": "images",
    "containers/builds": CACHES,
    "builds": "builds",
    "builds/*/cache": CACHES,
    "builds/*/modules": CACHES,
    "venvs": "builds",
    "checkouts": "builds",
    "packages": "packages",
    "packages/.index": CACHES,
    "bundles": "releases",
    "apps": "replicas",
    "logs": "logs",
    "audit": "logs",
    "daemon.log*": "logs",
    "metrics": "metrics",
    "log": "cluster-state",
    "reserve": "cluster-state",
    "snapshots": "cluster-state",
    "parts": "cluster-state",
    "parts/files*": FILES,
    "lost+found": "quarantine",
    "*.set-aside": "quarantine",
}
"""Paths are relative to the state directory; see `daemon.disk.walk.Walk`."""

BUCKETS = {
    "_volumes": "volume-snapshots",
    "_postgres": "postgres-archive",
    "_checkpoints": "postgres-dumps",
    "_sql": "sql-history",
    IMAGES: "images",
}
"""The chunks of these buckets lie among those of the users' files."""
