"""Methods that the tests call."""

from __future__ import annotations

from dataclasses import dataclass

from mesh.names import Role
from mesh.rpc.server import CallType, Method, Priority
from mesh.versioned import Codec

TEST = Codec()


@TEST.message("test.text")
@dataclass(frozen=True, slots=True)
class Text:
    text: str


@TEST.message("test.bytes")
@dataclass(frozen=True, slots=True)
class Bytes:
    payload: bytes


ECHO = Method("test.echo", Text, Text, TEST, Role.MEMBER, Priority.CONTROL, CallType.UNARY)
TRUSTED_ECHO = Method("test.trusted", Text, Text, TEST, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
VOTER_ECHO = Method("test.voter", Text, Text, TEST, Role.VOTER, Priority.CONTROL, CallType.UNARY)
COUNT = Method("test.count", Text, Text, TEST, Role.MEMBER, Priority.BULK, CallType.STREAM)
LARGE = Method("test.large", Bytes, Bytes, TEST, Role.MEMBER, Priority.BULK, CallType.UNARY)
BEAT = Method("test.beat", Text, None, TEST, Role.MEMBER, Priority.CONSENSUS, CallType.ONE_WAY)
VOTER_BEAT = Method("test.voter-beat", Text, None, TEST, Role.VOTER, Priority.CONSENSUS, CallType.ONE_WAY)
