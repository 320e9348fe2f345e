"""The settings that users may change on the managed PostgreSQL server, and a member's configuration files."""

from __future__ import annotations

import re

from consensus.ledger.features.postgres_records import Server
from consensus.ledger.features.replica_sets import Member
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.postgres.model import Duty, wire_name

SUPERUSER = "postgres"

UNITS = {
    "": {"": 1},
    "kB": {"kB": 1, "MB": 1 << 10, "GB": 1 << 20, "TB": 1 << 30},
    "ms": {"ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000},
}
MB, GB = UNITS["kB"]["MB"], UNITS["kB"]["GB"]
INT_MAX = 2**31 - 1

RESERVED_CONNECTIONS = 20
"""Added to `max_connections` for the nodes' own sessions."""

SUPERUSER_CONNECTIONS = 10
"""Those of them that no client can take. PostgreSQL keeps this many free even while the nodes use the others."""

CONNECTION_SHARE = 0.8
"""The share of `max_connections` that one database may use while the server has others."""


@dataclass(frozen=True, slots=True)
class Setting:
    default: int
    lowest: int
    highest: int
    unit: str = ""
    needs_restart: bool = False
    is_replicated: bool = False  # a standby needs at least the value that the primary had when it wrote the WAL
    memory_share: float = 0.0  # a member lowers the value to this share of the memory that it may use


SETTINGS = {
    "effective_cache_size": Setting(4 * GB, MB, 1024 * GB, "kB"),
    "idle_in_transaction_session_timeout": Setting(0, 0, INT_MAX, "ms"),
    "lock_timeout": Setting(0, 0, INT_MAX, "ms"),
    "log_min_duration_statement": Setting(-1, -1, INT_MAX, "ms"),
    "maintenance_work_mem": Setting(64 * MB, MB, 1024 * GB, "kB", memory_share=0.25),
    "max_connections": Setting(100, 10, 500, needs_restart=True, is_replicated=True),
    "max_locks_per_transaction": Setting(64, 10, 1024, needs_restart=True, is_replicated=True),
    "max_parallel_workers_per_gather": Setting(2, 0, 8),
    "max_slot_wal_keep_size": Setting(2 * GB, 16 * MB, 1024 * GB, "kB"),
    "max_wal_size": Setting(GB, 32 * MB, 1024 * GB, "kB"),
    "shared_buffers": Setting(128 * MB, 8 * MB, 1024 * GB, "kB", needs_restart=True, memory_share=0.5),
    "statement_timeout": Setting(0, 0, INT_MAX, "ms"),
    "work_mem": Setting(4 * MB, 64, 64 * GB, "kB", memory_share=0.25),
}

FIXED = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "dynamic_shared_memory_type": "mmap",
    # Otherwise the statistics live in such files, which the kernel writes back every 30 s. Unused pages are free.
    "min_dynamic_shared_memory": "16MB",
    "io_method": "sync",
    "jit": "off",
    "allow_alter_system": "off",
    "timezone": "UTC",
    "default_text_search_config": "pg_catalog.english",
    "superuser_reserved_connections": str(SUPERUSER_CONNECTIONS),
    "shared_preload_libraries": "pg_stat_statements",
    # A restarted primary shows commits that its standby lacks, so its node must first hold the clients back.
    "restart_after_crash": "off",
    "wal_compression": "lz4",
    # The daemon archives; see `daemon.postgres.archive_spool`.
    "archive_mode": "always",
    "wal_receiver_status_interval": "1s",
    "wal_retrieve_retry_interval": "250ms",
    # `query.attached.commit_watch` depends on these.
    "lc_messages": "C",
    "log_min_messages": "warning",
    "log_line_prefix": "%m [%p] %d ",
    "log_timezone": "UTC",
    "log_checkpoints": "off",
}

WAL_KEEP_KB = 256 * MB
"""Lets a replica go on from a new primary, which had no replication slot for it before."""

WAL_TIMEOUT_S = 10

ARCHIVE_S, ALONE_ARCHIVE_S = 600, 60
"""The longest wait of a commit for the archive. The shorter is for a server whose only second copy is that archive,
on a part-time node."""

HBA = "host all all 127.0.0.1/32 scram-sha-256\nhost replication all 127.0.0.1/32 scram-sha-256\n"


@dataclass(frozen=True, slots=True)
class Machine:
    """The facts about a member's node that affect its configuration."""

    memory_bytes: int  # that PostgreSQL may use
    upstream_port: int  # the loopback port that leads to the member that it streams from
    is_disk_full: bool = False
    patience: float = 1.0
    is_stalled: bool = False  # no replica acknowledges its commits


def parse_setting(name: str, text: str) -> int:
    """Parse a value as PostgreSQL writes it, such as 256MB or 30s.

    Raises:
        UsageError: The setting cannot be changed, or the value is invalid.
    """
    setting = find_setting(name)
    units = UNITS[setting.unit]
    factors = {unit.lower(): factor for unit, factor in units.items()} | ({"": 1} if setting.unit == "ms" else {})
    match = re.fullmatch(r"(-?[0-9]{1,12}) ?([a-z]*)", text.strip().lower())
    if match is None or match[2] not in factors:
        why = f"expected a whole number with one of the units {', '.join(units)}" if setting.unit else ""
        raise UsageError(f"invalid value {text[:40]!r} for {name}", why=why or "expected a whole number")
    value = int(match[1]) * factors[match[2]]
    if not setting.lowest <= value <= setting.highest:
        lowest, highest = (format_setting(name, each) for each in (setting.lowest, setting.highest))
        raise UsageError(f"{name} must be from {lowest} to {highest}", why=f"got {text}")
    return value


def find_setting(name: str) -> Setting:
    if name not in SETTINGS:
        raise UsageError(f"cannot change the setting {name[:60]!r}", hint=f"choose one of {', '.join(SETTINGS)}")
    return SETTINGS[name]


def format_setting(name: str, value: int) -> str:
    """Write a value with the largest unit that divides it."""
    units = reversed(UNITS[SETTINGS[name].unit].items())
    return (
        next(f"{value // factor}{unit}" for unit, factor in units if value % factor == 0) if value > 0 else str(value)
    )


def within_memory(name: str, value: int, memory_bytes: int) -> int:
    """Return the value that a member uses on a node where PostgreSQL may have this much memory."""
    share = SETTINGS[name].memory_share
    return min(value, int(memory_bytes * share) >> 10) if share else value


def connection_limit(max_connections: int, databases: int) -> int:
    """Return the number of connections that each database may have."""
    return int(max_connections * CONNECTION_SHARE) if databases > 1 else max_connections


def startup_values(server: Server, is_primary: bool) -> dict[str, int]:
    """Return the settings that PostgreSQL reads only when it starts."""
    chosen, peaks, values = dict(server.settings), dict(server.peaks), {}
    for name, setting in SETTINGS.items():
        if setting.is_replicated and not is_primary:
            values[name] = max(setting.default, peaks.get(name, 0))
        elif setting.needs_restart:
            values[name] = chosen.get(name, setting.default)
    return values


def restarts_in_place(server: Server, started_with: dict[str, int]) -> bool:
    """Check whether the primary needs a new value that is lower than its replicas', so that a hand-over cannot help."""
    wanted, of_replicas = startup_values(server, True), startup_values(server, False)
    return any(value not in (started_with[name], of_replicas[name]) for name, value in wanted.items())


def archive_interval_s(server: Server, has_part_time: bool) -> int:
    return ALONE_ARCHIVE_S if server.is_alone and has_part_time else ARCHIVE_S


def configuration(server: Server, member: Member, duty: Duty, startup: dict[str, int], machine: Machine) -> str:
    """Return a member's postgresql.conf. `startup` has the values that its process was started with."""
    values = {name: setting.default for name, setting in SETTINGS.items()} | dict(server.settings) | startup
    values["max_connections"] += RESERVED_CONNECTIONS
    lines = dict(FIXED)
    for name in SETTINGS:
        lines[name] = format_setting(name, within_memory(name, values[name], machine.memory_bytes))
    name, timeout = wire_name(member), f"{WAL_TIMEOUT_S * machine.patience:g}s"
    upstream = f"host=127.0.0.1 port={machine.upstream_port} user={SUPERUSER} application_name={name}"
    lines |= {
        "synchronous_standby_names": duty.standby_name,
        "primary_conninfo": f"{upstream} sslmode=disable gssencmode=disable",
        "primary_slot_name": name,
        "wal_keep_size": f"{min(WAL_KEEP_KB, values['max_slot_wal_keep_size'])}kB",
        "wal_sender_timeout": timeout,
        "wal_receiver_timeout": timeout,
        "default_transaction_read_only": "on" if machine.is_disk_full or machine.is_stalled else "off",
    }
    return "".join(f"{name} = '{value}'\n" for name, value in lines.items())
