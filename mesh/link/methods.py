"""RPC method definitions, and the wire format of call headers and errors."""

from __future__ import annotations

import math
from dataclasses import field
from enum import Enum
from functools import cached_property

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, rebuild
from mesh.link.mux_events import MESSAGE_BYTES_MAX
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.versioned import Codec, Limits

RPC = Codec(Limits(total_bytes_max=4096, text_bytes_max=2048, bytes_max=2048, items_max=16))

NO_TIMEOUT = -1  # remaining milliseconds of a call without a deadline

SUCCESS = b"\0"
FAILURE = b"\1"
FAILURE_BYTES_MAX = 4096

OUTCOME_UNKNOWN = "the operation may or may not have taken effect"

SHORT_BYTES = 256
DECODE_CACHE_MAX = 32
"""The size of each method's cache of decoded short one-way messages: a few per voter, which covers an idle mesh."""


class CallType(Enum):
    UNARY = "unary"  # one request, one response
    STREAM = "stream"  # one request, many responses
    ONE_WAY = "notice"  # a one-way message, which may be lost


@dataclass(frozen=True)
class Method[RequestT, ResponseT]:
    """The definition of an RPC method: its name, message types, required role, priority and call type."""

    name: str  # "gossip.push-pull"
    request: type[RequestT]
    response: type[ResponseT] | None
    codec: Codec  # encodes the request and the response, and limits their size
    role: Role
    priority: Priority
    call_type: CallType
    early: bool = (
        False  # served even if the local cluster state lags the caller's, because catching up may depend on it
    )
    allow_untrusted: bool = False  # may be called on untrusted nodes, because the caller verifies the response
    has_large_response: bool = False  # responses are usually large, so calls prefer a bulk connection
    decode_cache: dict[bytes, RequestT] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if (self.response is None) is not (self.call_type is CallType.ONE_WAY):
            raise AssertionError(f"{self.name}: every method except a one-way message needs a response type")
        if not 0 < len(self.name.encode()) < 256:
            raise AssertionError("a method's name has 1 to 255 bytes")

    def decode_request(self, payload: bytes | memoryview) -> RequestT:
        return self.codec.decode(payload, self.request)

    def decode_response(self, payload: bytes | memoryview) -> ResponseT:
        if self.response is None:
            raise AssertionError(f"{self.name} has no response")
        return self.codec.decode(payload, self.response)

    def encode_oneway(self, request: RequestT) -> bytes:
        """Encode a one-way message, prefixed with the method name."""
        return self.wire_name + self.codec.encode(request)

    def decode_oneway(self, payload: bytes) -> RequestT:
        """Decode a one-way message. Short ones are cached, because heartbeats repeat exactly."""
        is_short = len(payload) <= SHORT_BYTES
        if is_short and (message := self.decode_cache.get(payload)) is not None:
            return message
        message = self.codec.decode(payload[len(self.wire_name) :], self.request)
        if is_short:
            if len(self.decode_cache) >= DECODE_CACHE_MAX:
                self.decode_cache.clear()
            self.decode_cache[payload] = message
        return message

    @cached_property
    def wire_name(self) -> bytes:
        """The method name with a one-byte length prefix."""
        name = self.name.encode()
        return bytes([len(name)]) + name

    @property
    def message_bytes_max(self) -> int:
        """The maximum size of one request or response, including the leading status byte."""
        return min(self.codec.limits.total_bytes_max, MESSAGE_BYTES_MAX) + 1


@dataclass(frozen=True, slots=True)
class Caller:
    """The calling node of an RPC, and the call's deadline in trio time (`inf` for none)."""

    node_id: NodeId
    deadline: float


@RPC.message("rpc.call")
@dataclass(frozen=True, slots=True)
class Call:
    method: str
    remaining_ms: int


@RPC.message("rpc.tunnel")
@dataclass(frozen=True, slots=True)
class OpenTunnel:
    kind: str
    header: bytes
    remaining_ms: int


@RPC.message("rpc.failure")
@dataclass(frozen=True, slots=True)
class Failure:
    """The wire form of an error that is returned to an RPC caller."""

    code: str
    kind: str
    what: str
    why: str
    hint: str


def failure_of(error: FreecloudError) -> bytes:
    """Encode an error as an RPC reply, starting with the `FAILURE` byte."""
    failure = Failure(error.stable_code, error.kind.value, error.what[:500], error.why[:500], error.hint[:300])
    return FAILURE + RPC.encode(failure)


def rebuilt(payload: bytes | memoryview) -> FreecloudError:
    """Decode a `Failure` message into the exception that it describes."""
    failure = RPC.decode(payload, Failure)
    try:
        kind = Kind(failure.kind)
    except ValueError:
        kind = Kind.FAILED
    return rebuild(failure.code, kind, failure.what, failure.why, failure.hint)


def remaining_ms(deadline: float) -> int:
    """Return the milliseconds until a trio deadline, or `NO_TIMEOUT` if the deadline is infinite."""
    if deadline == math.inf:
        return NO_TIMEOUT
    return max(0, math.ceil((deadline - trio.current_time()) * 1000))


def deadline_in(remaining: int) -> float:
    return math.inf if remaining < 0 else trio.current_time() + remaining / 1000
