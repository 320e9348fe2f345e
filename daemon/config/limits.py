"""The limits that an owner may set: `[limits]` in freecloud.toml, each with its default (docs/limits.md)."""

from __future__ import annotations

from dataclasses import fields

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.sizes import parse_size

PERCENT = "_percent"
NUMBER_MAX = 1 << 31

RANGES = {
    "ingress_retries": (0, 2),  # a request is sent three times at most
    "rebalance_after_s": (0, NUMBER_MAX),  # 0 is off
    "handshakes": (16, 1024),  # a member opens several lines at once; all are looked at for the one that gives way
    "handshake_s": (1, 5),  # whoever dials waits no longer
    "archive_entries": (1, 20_000),  # the command packs no more, and other nodes have to unpack it
    "archive_mib": (1, 1024),
    "app_pids": (16, 4_194_304),  # a sandbox takes some; the kernel's PID_MAX_LIMIT
    "app_descriptors": (64, NUMBER_MAX),  # to load a program takes some
    "app_log_line_kib": (1, 16),  # whoever shows a log reads so much at a time
    "reserved_descriptors": (64, 4096),  # links and replicas' connections count on the last 64
    "ingress_uploads_percent": (1, 80),  # those that give way hold their places a little longer
    "link_queue": (64, NUMBER_MAX),  # the ledger's messages come in bursts
    "link_queue_mib": (2, NUMBER_MAX),  # the largest message has to fit
    "raft_batch": (1, 64),  # a follower allows for the headers of so many
    "sql_message_mib": (1, 512),  # it has to fit a message to the worker
    "sql_idle_transaction_s": (1, 2_147_483),  # the parameter has milliseconds, in 32 bits
}
"""Lowest and highest, where not every positive number will do."""


@dataclass(frozen=True, slots=True)
class NodeLimits:
    """What one node gives, and to whom it stops giving it first.

    Args:
        memory_mib: Of the daemon; above it requests that come by TCP are refused, the mesh and the owner are not.
        cluster_state_warn_mib: The ledger on this disk; above it `status` warns.
        cluster_state_mib: Above it nothing is added to the ledger through this node.
        disk_copies_percent: Of the home's disk in use; from there on it takes no copies of sources from other nodes.
        disk_writes_percent: From there on nothing but invites is added through this node.
        disk_lead_percent: From there on this node hands over leadership.
        connections: To the API, and as many to the ingress; when there are more, idle and stalled ones give way.
        connections_per_address: Of these from one address; loopback is exempt.
        reserved_descriptors: That no connection to the API or the ingress gets: for links, the ledger and files.
        auth_failures: Wrong API tokens that an address may offer within a minute before it has to wait.
        streams_per_token: Answers that one API token may follow at once: events, logs, deploys; and large
            downloads of one object by its links.
        files_repair_after_s: When a node has been out for so long, its copies of files are made anew elsewhere. The
            same on every node.
        files_repair_mib_per_second: Of copies that this node sends to nodes that lack them, or takes over.
        untrusted_audit_interval_s: How often an untrusted node has to prove that it still stores its chunks.
        remote_sweep_after_s: A chunk is deleted from a remote once no object has needed it for this long. It applies
            on the remote's keeper.
        rebalance_after_s: When a node has been up for so long, replicas move to it if that spreads their app better;
            0 turns these moves off. The same on every node.
        sleep_idle_s: A hosted node that sleeps goes to sleep after so long without work. The same on every node.
        sleep_wake_s: A hosted node that sleeps is marked out if it does not connect within this time.
        alert_after_s: An alert opens once its problem has lasted this long. Set this and the next two on every node.
        alert_resolve_s: An alert resolves when its problem has been gone for this long.
        alert_5xx_percent: The share of an app's requests through one node that must fail for a `high-5xx` alert.
        sql_connections: To the SQL database through this node; more are refused (53300).
        sql_connections_per_role: Of these for one role; superusers are exempt.
        sql_auth_failures: Wrong passwords of an address for a role within a minute, before it has to wait.
        sql_login_s: For a client to log in.
        sql_message_mib: Of one message: a script, or a statement's parameters.
        sql_send_s: For a client to read on in a result.
        sql_prepared: Statements of one session.
        sql_portals: Of one session, and as many cursors.
        sql_idle_transaction_s: Of silence in a transaction: the default of `idle_in_transaction_session_timeout`.
        sql_idle_snapshot_s: The same under REPEATABLE READ and SERIALIZABLE, whatever the session has set.
        sql_memory_mib: Of the process that answers SQL, and as much of its worker; a statement that needs more fails
            (53200).
        sql_spill_mib: Of the disk, for sorts and cursors of that process, and as much for its worker (53400).
        sql_idle_s: When nobody has been connected for so long, that process ends; the next connection starts another.
        http_request_line_kib: Of a request to the API or the ingress, as are the next seven.
        http_head_kib: The request line and all header fields.
        http_fields: Header fields.
        http_chunk_extension_bytes: Of one chunk of a body.
        http_head_s: For the head to arrive, and for the TLS handshake before it.
        http_body_idle_s: Between two pieces of a body, either way.
        http_body_bytes_per_second: The slowest body, once `http_body_idle_s` have passed.
        http_keep_alive_s: Between two requests.
        http_trailer_kib: Of the fields after a request's last chunk.
        http_backlog_ms: For a new connection to be accepted, while clients give up waiting for that.
        http_body_mib: Of a request to an app.
        http_pipelined: Requests to apps in a row that do not wait for an answer; further ones are slowed.
        http_answer_s: For an app to begin its answer.
        http_stream_idle_s: Of silence within an app's response, such as an event stream, before it is closed.
        websocket_message_kib: Of one message to the API; those to apps pass through unread.
        websocket_queue: Messages that wait for the API; then no more are read.
        websocket_ping_s: Of silence before the API sends a ping, and as long for the answer.
        websocket_idle_s: Of silence both ways before a WebSocket to an app is closed.
        api_body_kib: Of JSON in a request to the API.
        api_bodies_per_token: Such bodies over 64 KiB that are read at a time for one API token.
        api_bodies_mib_per_second: Their pace while more wait.
        ingress_in_flight: Requests that this node has at one replica at a time.
        ingress_uploads_percent: Of these, uploads whose body is still on its way.
        ingress_uploads_mib_per_second: The pace of more than 8 uploads together, while others ask.
        ingress_retries: Of a request that is safe to repeat, 0 to 2.
        ingress_retries_percent: Of all requests, those that are repeated or sent to a second replica.
        event_queue: Events that wait for one listener; then it is closed.
        handshakes: Connections to the mesh port that have not proved whose they are.
        handshakes_per_address: Of these from one address; loopback is exempt.
        handshake_s: For such a connection to prove it.
        link_queue: Messages that wait in one lane of a link; more are dropped.
        link_queue_mib: Their size.
        gossip_exchanges: Comparisons of all that is known, begun by this node at a time.
        raft_pending_writes: Changes that wait for the ledger on this node.
        raft_batch: Entries that this node, as the leader, sends in one message.
        raft_in_flight: Such messages that one follower has not acknowledged.
        raft_in_flight_mib: Their size.
        raft_uncommitted_mib: Beyond it this node, as the leader, has changes wait.
        raft_kept_entries: Of the log before the newest snapshot.
        raft_snapshots: That this node, as the leader, sends at a time.
        bundle_mib: An app's source, packed; the same on every node, as are the next three.
        archive_entries: Files and folders in it.
        archive_mib: Its size unpacked.
        archive_ratio: How many times its packed size that may be.
        app_pids: Processes and threads of one replica on this node.
        app_descriptors: Of each of its processes.
        app_log_mib: Of each of its three log files.
        app_log_line_kib: Of a line there; a longer one is cut into several.
    """

    memory_mib: int = 512
    cluster_state_warn_mib: int = 256
    cluster_state_mib: int = 1024
    disk_copies_percent: int = 85
    disk_writes_percent: int = 90
    disk_lead_percent: int = 95
    connections: int = 10_000
    connections_per_address: int = 100
    reserved_descriptors: int = 64
    auth_failures: int = 10
    streams_per_token: int = 64
    files_repair_after_s: int = 600
    files_repair_mib_per_second: int = 64
    untrusted_audit_interval_s: int = 600
    remote_sweep_after_s: int = 3600
    rebalance_after_s: int = 300
    sleep_idle_s: int = 300
    sleep_wake_s: int = 180
    alert_after_s: int = 60
    alert_resolve_s: int = 60
    alert_5xx_percent: int = 5
    sql_connections: int = 200
    sql_connections_per_role: int = 50
    sql_auth_failures: int = 10
    sql_login_s: int = 60
    sql_message_mib: int = 64
    sql_send_s: int = 300
    sql_prepared: int = 5000
    sql_portals: int = 1000
    sql_idle_transaction_s: int = 60
    sql_idle_snapshot_s: int = 600
    sql_memory_mib: int = 1024
    sql_spill_mib: int = 1024
    sql_idle_s: int = 300
    http_request_line_kib: int = 8
    http_head_kib: int = 32
    http_fields: int = 100
    http_chunk_extension_bytes: int = 256
    http_head_s: int = 10
    http_body_idle_s: int = 30
    http_body_bytes_per_second: int = 1024
    http_keep_alive_s: int = 75
    http_trailer_kib: int = 8
    http_backlog_ms: int = 250
    http_body_mib: int = 256
    http_pipelined: int = 16
    http_answer_s: int = 60
    http_stream_idle_s: int = 300
    websocket_message_kib: int = 1024
    websocket_queue: int = 64
    websocket_ping_s: int = 30
    websocket_idle_s: int = 3600
    api_body_kib: int = 1024
    api_bodies_per_token: int = 8
    api_bodies_mib_per_second: int = 16
    ingress_in_flight: int = 100
    ingress_uploads_percent: int = 64
    ingress_uploads_mib_per_second: int = 64
    ingress_retries: int = 1
    ingress_retries_percent: int = 20
    event_queue: int = 1024
    handshakes: int = 64
    handshakes_per_address: int = 8
    handshake_s: int = 5
    link_queue: int = 1024
    link_queue_mib: int = 8
    gossip_exchanges: int = 8
    raft_pending_writes: int = 1024
    raft_batch: int = 64
    raft_in_flight: int = 256
    raft_in_flight_mib: int = 4
    raft_uncommitted_mib: int = 16
    raft_kept_entries: int = 10_000
    raft_snapshots: int = 2
    bundle_mib: int = 256
    archive_entries: int = 20_000
    archive_mib: int = 1024
    archive_ratio: int = 100
    app_pids: int = 512
    app_descriptors: int = 1024
    app_log_mib: int = 10
    app_log_line_kib: int = 16


LIMITS = tuple(field.name for field in fields(NodeLimits))


OLD_NAMES = {
    "connections_an_address": "connections_per_address",
    "handshakes_an_address": "handshakes_per_address",
    "descriptors_kept": "reserved_descriptors",
    "streams_a_token": "streams_per_token",
    "api_bodies_a_token": "api_bodies_per_token",
    "api_bodies_mib_a_second": "api_bodies_mib_per_second",
    "files_repair_mib_a_second": "files_repair_mib_per_second",
    "http_body_bytes_a_second": "http_body_bytes_per_second",
    "ingress_uploads_mib_a_second": "ingress_uploads_mib_per_second",
    "sql_connections_a_role": "sql_connections_per_role",
    "guests_asked_after_s": "untrusted_audit_interval_s",
    "files_moved_after_s": "files_repair_after_s",
    "ledger_mib": "cluster_state_mib",
    "ledger_warn_mib": "cluster_state_warn_mib",
    "ledger_waiting": "raft_pending_writes",
}
"""Other accepted names, each with the limit that it sets."""

UNIT_BYTES = {"bytes": 1, "kib": 1 << 10, "mib": 1 << 20}
"""A limit with one of these words in its name also takes a size such as "512MB"."""


def limits_of(table: object) -> NodeLimits:
    """Read the `[limits]` table of freecloud.toml; limits that it does not set keep their defaults.

    Raises:
        UsageError: A name is unknown, a value is invalid, or two names of one limit have different values.
    """
    if table is None:
        return NodeLimits()
    if not isinstance(table, dict):
        hint = "write [limits] on its own line, then settings such as memory_mib = 1024"
        raise UsageError("limits in freecloud.toml must be a table", hint=hint)
    values: dict[str, int] = {}
    for written, given in table.items():
        name = OLD_NAMES.get(written, written)
        if name not in LIMITS:
            raise UsageError(f"unknown limit {written!r} in freecloud.toml", hint=_suggestion(written))
        value = _value(written, name, given)
        if values.setdefault(name, value) != value:
            old = next(old for old, new in OLD_NAMES.items() if new == name)
            raise UsageError(
                f"the limits {name} and {old} in freecloud.toml have different values",
                why="they are two names for the same limit",
                hint=f"remove {old}",
            )
    limits = NodeLimits(**values)
    if limits.http_request_line_kib > limits.http_head_kib:
        raise UsageError(
            "the limit http_request_line_kib cannot be greater than http_head_kib",
            why="the request line is part of the request head",
        )
    return limits


def _value(written: str, name: str, given: object) -> int:
    """Check a value against the limit's range. Convert a size to the limit's unit, rounding down."""
    lowest, highest = RANGES.get(name, (1, 100 if name.endswith(PERCENT) else NUMBER_MAX))
    unit_bytes = next((UNIT_BYTES[word] for word in name.split("_") if word in UNIT_BYTES), 0)
    what, hint = f"the limit {written} cannot be {given!r}", f"use a whole number from {lowest} to {highest}"
    value, why = given, ""
    if unit_bytes:
        hint += ', or a size in that range with its unit in quotes, such as "64MiB"'
    if unit_bytes and isinstance(given, str) and not given.strip().isdigit():
        try:
            value = parse_size(given.removesuffix("/s") if name.endswith("_per_second") else given) // unit_bytes
        except ValueError as error:
            raise UsageError(what, why=str(error), hint=hint) from error
        why = f"that equals {written} = {value}"
    if type(value) is not int or not lowest <= value <= highest:
        raise UsageError(what, why=why, hint=hint)
    return value


def _suggestion(written: str) -> str:
    import difflib

    close = difflib.get_close_matches(written, LIMITS, n=1)
    return f"did you mean {close[0]}?" if close else f"valid limits: {', '.join(LIMITS)}"
