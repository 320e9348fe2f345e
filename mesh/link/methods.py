"""What a node can be asked: methods, their shapes and roles, and how a call and its failure are written on a link."""

from __future__ import annotations

import math
from dataclasses import field
from enum import Enum
from functools import cached_property
from typing import Generic, TypeVar

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, rebuild
from mesh.link.mux_events import MESSAGE_BYTES_MAX
from mesh.link.priorities import Lane
from mesh.names import NodeId, Role
from mesh.versioned import Codec, Limits

RequestT = TypeVar("RequestT")
ResponseT = TypeVar("ResponseT")

RPC = Codec(Limits(total_bytes_max=4096, text_bytes_max=2048, bytes_max=2048, items_max=16))

FOREVER = -1  # remaining milliseconds of a call without a deadline

ANSWER = b"\0"
FAILURE = b"\1"
FAILURE_BYTES_MAX = 4096

MAYBE = "the operation may or may not have taken effect"

SHORT_BYTES = 256
HEARD_MAX = 32
"""Short notices of a method whose meaning is remembered: a few from each voter. An idle mesh says little else."""


class Shape(Enum):
    UNARY = "unary"  # one request, one answer
    STREAM = "stream"  # one request, many answers
    NOTICE = "notice"  # one message, no answer; it may be lost


@dataclass(frozen=True)
class Method(Generic[RequestT, ResponseT]):
    """Something that one node may ask of another."""

    name: str  # "gossip.push-pull"
    request: type[RequestT]
    response: type[ResponseT] | None
    codec: Codec  # of both; its limits bound the messages
    role: Role
    lane: Lane
    shape: Shape
    early: bool = (
        False  # answered though this node's ledger is behind the caller's: it may be what it needs to catch up
    )
    for_guests: bool = False  # asked of members that are not trusted, too: nobody goes by what they answer unchecked
    answers_at_length: bool = False  # as a rule; a large request is seen by itself (`mesh.link.bulk_pool`)
    heard: dict[bytes, RequestT] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if (self.response is None) is not (self.shape is Shape.NOTICE):
            raise AssertionError(f"{self.name}: a notice has no answer, and everything else has one")
        if not 0 < len(self.name.encode()) < 256:
            raise AssertionError("a method's name has 1 to 255 bytes")

    def decode_request(self, payload: bytes | memoryview) -> RequestT:
        return self.codec.decode(payload, self.request)

    def decode_response(self, payload: bytes | memoryview) -> ResponseT:
        if self.response is None:
            raise AssertionError(f"{self.name} has no answer")
        return self.codec.decode(payload, self.response)

    def encode_notice(self, request: RequestT) -> bytes:
        """A notice as it travels: the name, the message."""
        return self.name_on_the_wire + self.codec.encode(request)

    def decode_notice(self, payload: bytes) -> RequestT:
        """What `encode_notice` wrote. Who says the same again and again is understood without reading it."""
        is_short = len(payload) <= SHORT_BYTES
        if is_short and (message := self.heard.get(payload)) is not None:
            return message
        message = self.codec.decode(payload[len(self.name_on_the_wire) :], self.request)
        if is_short:
            if len(self.heard) >= HEARD_MAX:
                self.heard.clear()
            self.heard[payload] = message
        return message

    @cached_property
    def name_on_the_wire(self) -> bytes:
        """Behind its length, in one byte."""
        name = self.name.encode()
        return bytes([len(name)]) + name

    @property
    def message_bytes_max(self) -> int:
        """Of one message of this method, its first byte included."""
        return min(self.codec.limits.total_bytes_max, MESSAGE_BYTES_MAX) + 1


@dataclass(frozen=True, slots=True)
class Caller:
    """Who asks, and until when (trio time; inf: until it goes away)."""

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
    """An error on its way to the caller."""

    code: str
    kind: str
    what: str
    why: str
    hint: str


def failure_of(error: FreecloudError) -> bytes:
    """The error as it travels, behind `FAILURE`."""
    failure = Failure(error.stable_code, error.kind.value, error.what[:500], error.why[:500], error.hint[:300])
    return FAILURE + RPC.encode(failure)


def rebuilt(payload: bytes | memoryview) -> FreecloudError:
    """The error that a `Failure` describes."""
    failure = RPC.decode(payload, Failure)
    try:
        kind = Kind(failure.kind)
    except ValueError:
        kind = Kind.FAILED
    return rebuild(failure.code, kind, failure.what, failure.why, failure.hint)


def remaining_ms(deadline: float) -> int:
    """What is left until an absolute trio time, as it travels."""
    if deadline == math.inf:
        return FOREVER
    return max(0, math.ceil((deadline - trio.current_time()) * 1000))


def deadline_in(remaining: int) -> float:
    return math.inf if remaining < 0 else trio.current_time() + remaining / 1000
