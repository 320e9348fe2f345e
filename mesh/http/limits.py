"""Size limits and timeouts of the HTTP engine."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.http.proxies import Network
from mesh.loop.descriptors import RESERVED_DESCRIPTORS

KIB = 1024
MIB = 1024 * KIB

SEND_BLOCK_BYTES = 64 * KIB
"""Bytes sent under one deadline. A client that reads less in `body_idle_s` (2 KiB/s) is treated as stalled."""

BATCHED_WRITE_BYTES_MAX = 64 * KIB
"""The largest response that is buffered for a batched write. Larger ones are sent directly, with backpressure."""


@dataclass(frozen=True, slots=True)
class GatewayMode:
    """HTTP server settings for a gateway (a node with a public URL), which may be behind a reverse proxy.

    Per-address limits then apply to the client address that the proxy reports.
    """

    is_https: bool = False  # TLS ends in front of the server, so plain connections carry HTTPS requests
    private_peers_are_edge: bool = False
    visitor_header: bytes = b""  # in lower case; that edge overwrites it with the visitor's address


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """The size limits and timeouts of one HTTP server. Every rejection names the limit that was hit."""

    request_line_bytes_max: int = 8 * KIB  # RFC 9112 3 recommends at least 8,000
    head_bytes_max: int = 32 * KIB  # nginx 32 KiB, Node 16 KiB
    fields_max: int = 100  # gunicorn 100
    chunk_extension_bytes_max: int = 256
    chunk_extensions_total_bytes_max: int = 16 * KIB  # otherwise tiny chunks could carry more overhead than content
    trailer_bytes_max: int = 8 * KIB
    body_bytes_max: int = 256 * MIB  # fits an archive; an application may set a lower limit
    read_bytes: int = 64 * KIB
    """The size of one read. It also bounds pipelining, because a request is parsed only after the previous response."""

    body_read_bytes: int = 64 * KIB
    """The size of one read of a large body.

    Each read costs an event-loop iteration, so upload servers raise it. A proxy keeps it low, because it may hold one
    buffer for each of thousands of slow connections.
    """

    pipelined_max: int = 16
    """Consecutive pipelined requests that are served without delay. Further ones wait in the penalty queue."""

    is_origin: bool = False
    """Whether responses are this server's own, not a proxied app's, so that 400, 401 and the like penalise a client."""

    allows_raw_targets: bool = False
    """Whether a path or query may hold bytes that should be percent-encoded. For a proxy, which decodes neither."""

    allows_local_plain: bool = False
    """A TLS server also accepts plain HTTP from its own machine, whose traffic crosses no network."""

    head_time_s: float = 10.0  # from the first byte (or from the connection's opening) to the end of the head
    body_idle_s: float = 30.0  # between two reads or two writes of a body
    keep_alive_s: float = 75.0  # between two requests
    body_bytes_per_second_min: int = KIB  # counts only time spent waiting for the client, beyond `body_idle_s`
    linger_s: float = 2.0  # keep reading after a rejection, so that a reset does not lose the response
    linger_bytes_max: int = 256 * KIB
    drain_bytes_max: int = 64 * KIB  # the largest unread request body that is discarded to reuse its connection

    backlog_s: float = 0.25  # the longest wait in the accept queue while clients are abandoning it
    connections_max: int = 10_000
    connections_per_address_max: int = 100  # loopback and trusted proxies are exempt
    visitor_wait_s: float = 30.0  # on a gateway or behind a front, a request's wait while its visitor has that many
    trusted_proxies: tuple[Network, ...] = ()  # their X-Forwarded-* headers are trusted
    gateway: GatewayMode | None = None
    has_front: bool = False  # requests also come through `Via.FRONT`
    reserved_descriptors: int = (
        RESERVED_DESCRIPTORS  # reserved file descriptors, which this server's connections never use
    )

    websocket_message_bytes_max: int = MIB
    websocket_queue_max: int = 64
    websocket_ping_s: float = 30.0
    websocket_close_s: float = 5.0

    def __post_init__(self) -> None:
        if self.request_line_bytes_max > self.head_bytes_max:
            raise ValueError("the request line limit cannot exceed the header size limit")
        if self.read_bytes < 1 or self.fields_max < 1 or self.body_bytes_max < 0:
            raise ValueError("limits must be positive")


DEFAULT_LIMITS = HttpLimits()
