"""Converts `[limits]` into settings for the API, the ingress, source archives and app replicas."""

from __future__ import annotations

from dataclasses import replace

from daemon.config.limits import NodeLimits
from mesh.http.limits import KIB, MIB, HttpLimits
from mesh.http.proxies import Network
from mesh.http.relay import RelayLimits
from scheduler.bundles.archive import Limits
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.request_log import End, IngressStatistics
from scheduler.runtimes.runtime import NodeAppLimits
from storage.chunks.chunks import CHUNK_BYTES

OBJECT_BYTES_MAX = 5 << 40
"""Of one object, as S3 has it; other bodies have limits of their own."""

FOR_OWNER = HttpLimits(body_bytes_max=OBJECT_BYTES_MAX, body_read_bytes=CHUNK_BYTES)
"""On the unix socket, where no setting may keep the owner from stopping the daemon."""


def for_api(limits: NodeLimits) -> HttpLimits:
    """On the API's port."""
    return replace(
        _for_http(limits),
        pipelined_max=0,  # an answer of the API costs ten times one of the ingress
        is_origin=True,
        body_bytes_max=OBJECT_BYTES_MAX,
        body_read_bytes=CHUNK_BYTES,
    )


def for_ingress(limits: NodeLimits, trusted_proxies: tuple[Network, ...] = ()) -> IngressConfig:
    """On the port of the apps."""
    return IngressConfig(
        retries_max=limits.ingress_retries,
        retries_percent=limits.ingress_retries_percent,
        in_flight_max=limits.ingress_in_flight,
        uploads_percent=limits.ingress_uploads_percent,
        uploads_bytes_a_second=limits.ingress_uploads_mib_per_second * MIB,
        api_body_bytes_max=OBJECT_BYTES_MAX,
        http=replace(_for_http(limits), trusted_proxies=trusted_proxies),
        relay=RelayLimits(
            response_s=limits.http_answer_s, idle_s=limits.http_stream_idle_s, upgraded_idle_s=limits.websocket_idle_s
        ),
    )


def for_archives(limits: NodeLimits) -> Limits:
    return Limits(limits.archive_entries, limits.archive_mib * MIB, limits.archive_ratio)


def for_replicas(limits: NodeLimits) -> NodeAppLimits:
    return NodeAppLimits(
        limits.app_pids, limits.app_descriptors, limits.app_log_mib * MIB, limits.app_log_line_kib * KIB
    )


def hit_in_ingress(figures: IngressStatistics) -> dict[str, int]:
    """How often its limits were hit, by the codes that its clients were told."""
    ends = dict(figures.ends)
    return {"ingress.busy": ends.get(End.BUSY, 0), "ingress.timeout": ends.get(End.TIMED_OUT, 0)}


def _for_http(limits: NodeLimits) -> HttpLimits:
    return HttpLimits(
        request_line_bytes_max=limits.http_request_line_kib * KIB,
        head_bytes_max=limits.http_head_kib * KIB,
        fields_max=limits.http_fields,
        chunk_extension_bytes_max=limits.http_chunk_extension_bytes,
        trailer_bytes_max=limits.http_trailer_kib * KIB,
        body_bytes_max=limits.http_body_mib * MIB,
        pipelined_max=limits.http_pipelined,
        head_time_s=limits.http_head_s,
        body_idle_s=limits.http_body_idle_s,
        keep_alive_s=limits.http_keep_alive_s,
        body_bytes_per_second_min=limits.http_body_bytes_per_second,
        backlog_s=limits.http_backlog_ms / 1000,
        connections_max=limits.connections,
        connections_per_address_max=limits.connections_per_address,
        reserved_descriptors=limits.reserved_descriptors,
        websocket_message_bytes_max=limits.websocket_message_kib * KIB,
        websocket_queue_max=limits.websocket_queue,
        websocket_ping_s=limits.websocket_ping_s,
    )
