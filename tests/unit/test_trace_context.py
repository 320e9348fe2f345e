"""Parsing `traceparent`, sampling, and the bounds of a span."""

from __future__ import annotations

import random
import subprocess
import sys

import pytest

from mesh.tracing.context import TraceContext, context_of, parse_traceparent
from mesh.tracing.sampling import REQUESTS_PER_SECOND_MAX, Sampler
from mesh.tracing.spans import TEXT_CHARACTERS_MAX, OpenSpan

TRACE, PARENT = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
SAMPLED, UNSAMPLED = f"00-{TRACE}-{PARENT}-01", f"00-{TRACE}-{PARENT}-00"
CONTEXT = TraceContext(bytes.fromhex(TRACE), bytes.fromhex(PARENT), 1)


def test_a_header_is_parsed_and_written_again() -> None:
    assert parse_traceparent(SAMPLED.encode()) == CONTEXT
    assert CONTEXT.traceparent() == SAMPLED.encode()


def test_a_later_version_is_read_as_far_as_it_is_known() -> None:
    context = parse_traceparent(f"cc-{TRACE}-{PARENT}-ff-more".encode())
    assert context is not None
    assert context.traceparent() == f"00-{TRACE}-{PARENT}-03".encode()


@pytest.mark.parametrize(
    "value",
    [
        "",
        SAMPLED.upper(),
        SAMPLED[:-1],
        SAMPLED + "-more",
        SAMPLED + "\n",
        f"{SAMPLED},{SAMPLED}",
        f"ff-{TRACE}-{PARENT}-01",
        f"01-{TRACE}-{PARENT}-01more",
        f"00-{'0' * 32}-{PARENT}-01",
        f"00-{TRACE}-{'0' * 16}-01",
    ],
)
def test_a_malformed_header_gives_no_context(value: str) -> None:
    assert parse_traceparent(value.encode()) is None


def test_two_headers_give_no_context() -> None:
    header = b"traceparent", SAMPLED.encode()
    assert (context_of([(b"host", b"x"), header]), context_of([header, header])) == (CONTEXT, None)


def test_the_callers_flag_overrides_the_rate() -> None:
    assert Sampler(random.Random(1), rate=0.0).sample(0.0, CONTEXT) == CONTEXT
    assert Sampler(random.Random(1), rate=1.0).sample(0.0, parse_traceparent(UNSAMPLED.encode())) is None


def test_requests_without_a_context_start_traces_at_the_rate() -> None:
    sampler = Sampler(random.Random(1), rate=0.01)
    roots = [root for second in range(20_000) if (root := sampler.sample(second, None))]
    assert 150 < len({root.trace_id for root in roots}) == len(roots) < 250
    assert {(root.span_id, root.is_sampled) for root in roots} == {(b"", True)}


@pytest.mark.parametrize("caller", [None, CONTEXT])
def test_no_second_has_more_traces_than_the_limit(caller: TraceContext | None) -> None:
    sampler, limit = Sampler(random.Random(1), rate=1.0), REQUESTS_PER_SECOND_MAX
    ticks = [tick for tick in range(3 * 1024) if sampler.sample(tick / 1024, caller)]
    assert len(ticks) == 3 * limit
    assert all(later - earlier >= 1024 for earlier, later in zip(ticks, ticks[limit:], strict=False))


def test_a_span_has_bounded_text_and_no_method_of_the_clients_invention() -> None:
    span = OpenSpan(CONTEXT, "", "server")
    span.attributes |= {"long": "x" * 1000, "empty": ""}
    span.describe_http("SECRET", "y" * 1000, 503)
    done = span.finish()
    assert (done.name[:6], len(done.name), done.is_error) == ("HTTP y", TEXT_CHARACTERS_MAX, True)
    assert dict(done.attributes) == {
        "error.type": "503",
        "http.request.method": "_OTHER",
        "long": "x" * TEXT_CHARACTERS_MAX,
    }


def test_a_node_without_a_destination_imports_no_tracing() -> None:
    code = "import sys, daemon.startup.app_wiring, daemon.startup.node, query.process\n"
    code += "print([name for name in sys.modules if 'mesh.tracing' in name])"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "[]\n"
