"""The freecloud version, and the feature level that tells peers which formats this version supports."""

VERSION = "0.2.0"

FEATURE_LEVEL = 29
"""Raised with each release that writes something an older program cannot read, or applies something otherwise: 3 knows
files, and bounds the sessions of each proposer; 4 knows old versions of objects; 5 knows untrusted members; 6 has small
objects in the index; 7 knows SQL tables; 8 has several transactions in one entry, and voters that promise; 9
has groups beside the ledger; 10 has constraints that are NOT VALID, and keys that take 1.0 for 1 in jsonb and
arrays; 11 has rows that are larger than an entry, and rows that a commit only looks at; 12 has commits that name
the tenure of their locks; 13 adds builds, static sites, workers, release commands, cron jobs, domains and
certificates; 14 adds the metrics history and browser sign-ins; 15 adds gateways, URLs as addresses, hosted nodes
and apps on untrusted nodes; 16 adds the vault, services at providers, sleeping nodes and published sites; 17
adds sharded tables and attached database instances; 18 adds autoscaling, alerts and telemetry destinations; 19
adds S3 keys, multipart uploads, public buckets and remote storage; 20 adds enums, extensions, materialized views,
functions, triggers and advisory locks; 21 adds restoring a backup and backup schedules; 22 adds pending secrets
and `stop` in app.yaml; 23 adds packages from conda-forge, stored settings and stopped apps, and `sticky` and `http`
in app.yaml; 24 adds volumes and private services; 25 adds the managed PostgreSQL server; 26 adds part-time
nodes, standalone hosted nodes, direct databases and traffic counts; 27 adds containers and compose projects; 28 adds
default privileges in SQL, and the messages of direct reads; 29 adds deploys from Git, tokens for one app, a
release's author and subject, and backups on request."""
