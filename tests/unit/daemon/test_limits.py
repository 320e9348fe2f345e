"""What an owner sets under `[limits]` reaches the part that it is meant for."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from consensus.replica.group_effects import GroupConfig
from daemon.config.limits import LIMITS, NodeLimits, limits_of
from daemon.config.mesh_limits import for_handshakes, for_links
from daemon.config.raft_limits import for_ledger
from daemon.config.serving_limits import OBJECT_BYTES_MAX, for_archives, for_ingress, for_replicas, hit_in_ingress
from daemon.local.events import EventLog
from mesh.errors import UsageError
from mesh.link.mux_events import MuxConfig
from mesh.security.handshake_limits import HandshakeLimits
from scheduler.bundles.archive import Limits
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.request_log import IngressStatistics
from scheduler.runtimes.runtime import NodeAppLimits


@pytest.mark.parametrize(
    ("make", "default", "prefixes"),
    [
        (
            for_ingress,
            IngressConfig(api_body_bytes_max=OBJECT_BYTES_MAX),
            ("http_", "websocket_", "ingress_", "connections", "reserved_"),
        ),
        (for_archives, Limits(), ("archive_",)),
        (for_replicas, NodeAppLimits(), ("app_",)),
        (for_handshakes, HandshakeLimits(), ("handshake",)),
        (for_links, MuxConfig(), ("link_",)),
        (for_ledger, GroupConfig(), ("raft_",)),
    ],
)
def test_a_part_has_its_defaults_until_one_of_its_settings_is_changed(
    make: Callable[[NodeLimits], object], default: object, prefixes: tuple[str, ...]
) -> None:
    assert make(NodeLimits()) == default
    for name in LIMITS:
        step = 1 if name == "reserved_descriptors" else -1
        changed = make(limits_of({name: getattr(NodeLimits(), name) + step})) != default
        assert changed == name.startswith(prefixes), name


@pytest.mark.parametrize("table", [{"raft_batch": 65}, {"link_queue_mib": 1}, {"handshakes": 0}])
def test_what_would_cut_a_node_off_cannot_be_set(table: dict[str, int]) -> None:
    with pytest.raises(UsageError, match="cannot be"):
        limits_of(table)


async def test_a_listener_that_lags_is_closed_and_counted() -> None:
    events = EventLog(lambda: 0, queue_max=2)
    with events.listen() as heard:
        for number in range(4):
            events.add("node.up", str(number))
        assert [event.sequence async for event in heard] == [1, 2]
    assert events.lagged == 1


def test_the_limits_of_the_ingress_are_counted_by_what_its_clients_are_told() -> None:
    figures = IngressStatistics(6, 0, 0, 0, 0, ends=(("busy", 1), ("served", 3), ("timed-out", 2)))
    assert hit_in_ingress(figures) == {"ingress.busy": 1, "ingress.timeout": 2}


def test_a_request_line_cannot_be_allowed_to_be_longer_than_its_head() -> None:
    with pytest.raises(UsageError, match="http_head_kib"):
        limits_of({"http_head_kib": 4})


@pytest.mark.parametrize(
    ("name", "size", "value"),
    [
        ("memory_mib", "512MiB", 512),
        ("memory_mib", "512MB", 488),
        ("memory_mib", "512 mb", 488),
        ("sql_spill_mib", "1.5GiB", 1536),
        ("api_body_kib", "2MiB", 2048),
        ("http_chunk_extension_bytes", "1kB", 1000),
        ("files_repair_mib_per_second", "8MiB/s", 8),
    ],
)
def test_a_size_is_converted_to_the_unit_of_its_limit(name: str, size: str, value: int) -> None:
    assert limits_of({name: size}) == NodeLimits(**{name: value})


@pytest.mark.parametrize(
    ("table", "cause"),
    [
        ({"memory_mib": "512 parsecs"}, "unknown unit"),
        ({"memory_mib": "2000000"}, "with its unit"),
        ({"memory_mib": "100KB"}, "memory_mib = 0"),
        ({"archive_mib": "2GB"}, "from 1 to 1024"),
        ({"connections": "1KB"}, "whole number"),
        ({"memory_mb": 512}, "did you mean memory_mib"),
        ({"streams_a_token": 8}, "unknown limit 'streams_a_token'.*did you mean streams_per_token"),
        ({"descriptors_kept": 128}, "unknown limit 'descriptors_kept'.*valid limits: .*reserved_descriptors"),
    ],
)
def test_an_invalid_limit_is_rejected_with_its_cause(table: dict[str, object], cause: str) -> None:
    with pytest.raises(UsageError, match=cause):
        limits_of(table)
