"""A load generator for writes to the cluster state, run as a separate process.

`python -m bench.writers HOME MESH CLIENTS WRITES_A_CALL SECONDS HOME@HOST:PORT …` uses the identity of a stopped node
and writes to the leader among the given nodes, through `ledger.proposals`. Each client has its own session and writes
one value at a time. `--null HOME MESH PORT CLIENT` runs a no-op server for that client, which shows the generator's own
maximum rate.
"""

from __future__ import annotations

import json
import socket
import struct
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from bench.samples import percentile
from consensus.ledger.ledger_entries import LEDGER, Done, OpenSession, PutSecret
from consensus.ledger.records import SecretRecord
from consensus.proposals.messages import NO_SESSION, Answer, Applied, ProposeAnswers, ProposeRequest, ProposeRequests
from consensus.proposals.proposals import PROPOSE
from daemon.config.home import Home
from mesh.link import unary
from mesh.link.framing import PAYLOAD_BYTES_MAX, FrameDecoder, FrameKind, encode_frame
from mesh.link.hello import LINK
from mesh.link.methods import SUCCESS, Caller
from mesh.names import MeshId
from mesh.security.identity import load_identity
from mesh.security.tls import TlsContexts
from mesh.security.trust import TrustedPeer
from mesh.transports.tcp import split_address
from tests.unit.mesh.nodes import Node

VALUE_BYTES = 100
CALL_MS = 10_000
RECEIVE_BYTES = 64 * 1024

_ASK_HEAD = struct.Struct(">BBIiB")
_ANSWER_HEAD = struct.Struct(">BBI")
_ANSWERED = bytes([0, unary.RESPONSE])


@dataclass(frozen=True, slots=True)
class Question:
    """A call, encoded."""

    number: int
    frame: bytes


class Wire:
    """A link as far as these clients need one: without a loop and without lanes.

    What is measured are the nodes, and this process has to be faster than they are.
    """

    def __init__(self, node: Node, peer: TrustedPeer, address: str) -> None:
        node.knows(node.member(), peer)
        connection = socket.create_connection(split_address(address), CALL_MS / 1000)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._tls = TlsContexts(node.identity, node.trust).dial(peer.certificate).wrap_socket(connection)
        # By Python's own limit each read and each write would begin with a call to the system that waits.
        self._tls.settimeout(None)
        self._tls.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("@ll", CALL_MS // 1000, 0))
        self._tls.sendall(encode_frame(FrameKind.HELLO, LINK.encode(node.hello())))
        self._decoder = FrameDecoder()
        self._asked = 0

    def question(self, requests: Sequence[ProposeRequest]) -> Question:
        """A call that has these applied, to be sent now or later."""
        self._asked += 1
        name = PROPOSE.wire_name
        question = _ASK_HEAD.pack(0, unary.REQUEST, self._asked, CALL_MS, name[0]) + name[1:]
        question += PROPOSE.codec.encode(ProposeRequests(tuple(requests)))
        assert len(question) <= PAYLOAD_BYTES_MAX, "more than one frame"
        return Question(self._asked, encode_frame(FrameKind.NOTICE, question, flags=PROPOSE.priority))

    def ask(self, *asked: Question) -> None:
        self._tls.sendall(b"".join([question.frame for question in asked]))

    def receive(self) -> dict[int, bytes]:
        """The next answers that come, as they are, by the numbers of their calls."""
        answers: dict[int, bytes] = {}
        while not answers:
            received = self._tls.recv(RECEIVE_BYTES)
            assert received, "the node has closed the link"
            for frame in self._decoder.feed(received):
                if frame.kind == FrameKind.PING:
                    self._tls.sendall(encode_frame(FrameKind.PONG, frame.payload))
                elif frame.kind == FrameKind.NOTICE and frame.payload[:2] == _ANSWERED:  # the node may ask, too
                    _, _, number = _ANSWER_HEAD.unpack_from(frame.payload)
                    answers[number] = frame.payload[_ANSWER_HEAD.size :]
        return answers


def read(reply: bytes) -> tuple[Answer, ...]:
    """What a call was answered, one for each request."""
    assert reply[:1] == SUCCESS, reply
    return PROPOSE.decode_response(reply[1:]).answers


OPEN = ProposeRequest(NO_SESSION, 0, LEDGER.encode(OpenSession()))


def peer_at(home: Path) -> TrustedPeer:
    """The member that lives there, as others know it."""
    identity = load_identity(Home(home).identity)
    return TrustedPeer(identity.node_id, identity.public_key, identity.certificate, "", True, True)


def in_place_of(home: Path, mesh_id: str) -> Node:
    """Links with the key of the member that lives there, whose daemon does not run."""
    return Node(load_identity(Home(home).identity), MeshId(mesh_id), boot_counter=1000)


def find_leader(home: Path, mesh_id: str, nodes: Sequence[str]) -> Wire:
    """A link to the node that takes entries."""
    for told in nodes:
        path, _, address = told.partition("@")
        wire = Wire(in_place_of(home, mesh_id), peer_at(Path(path)), address)
        wire.ask(question := wire.question([OPEN]))
        if isinstance(read(wire.receive()[question.number])[0], Applied):
            return wire
    raise AssertionError("none of them leads")


class Writer:
    """One session: it sends its next value when it has the answer to the last."""

    def __init__(self, number: int) -> None:
        self._session, self._sequence = NO_SESSION, 0
        # The same each time, as what the clients of others write: to encode it is no node's work.
        self._entry = LEDGER.encode(PutSecret(SecretRecord(f"writer-{number}", 1, bytes(VALUE_BYTES), 0)))

    def take(self, answer: Answer) -> None:
        assert isinstance(answer, Applied) and isinstance(answer.result, Done), answer
        self._session = self._session or bytes.fromhex(answer.result.detail)
        self._sequence += 1

    def next(self, *, after: int = 0) -> ProposeRequest:
        """What it sends next, or when so many more were answered."""
        return ProposeRequest(self._session, self._sequence + after, self._entry)


@dataclass(slots=True)
class Asked:
    """A call under way."""

    writers: Sequence[Writer]
    since: float
    next: Question
    """What these send when they are answered: written while the nodes have the word, as those of others are."""


def write(wire: Wire, clients: int, seconds: float, writes_a_call: int) -> list[float]:
    """How long each write took. Each client sends its next one when it has the answer to its last.

    Args:
        writes_a_call: 1 for clients that know nothing of each other; a daemon puts all that wait into one call.
    """
    writers = [Writer(number) for number in range(clients)]
    wire.ask(opening := wire.question([OPEN] * clients))
    for writer, answer in zip(writers, read(wire.receive()[opening.number]), strict=True):
        writer.take(answer)
    waiting: dict[int, Asked] = {}

    def expect(question: Question, askers: Sequence[Writer], since: float) -> None:
        waiting[question.number] = Asked(askers, since, wire.question([each.next(after=1) for each in askers]))

    began = time.perf_counter()
    for first in range(0, clients, writes_a_call):
        askers = writers[first : first + writes_a_call]
        wire.ask(question := wire.question([writer.next() for writer in askers]))
        expect(question, askers, began)
    took: list[float] = []
    while waiting:
        answered = [(waiting.pop(number), reply) for number, reply in wire.receive().items()]
        now = time.perf_counter()
        if goes_on := now < began + seconds:
            wire.ask(*[asked.next for asked, _ in answered])
        for asked, reply in answered:
            for writer, answer in zip(asked.writers, read(reply), strict=True):
                writer.take(answer)
                took.append(now - asked.since)
            if goes_on:
                expect(asked.next, asked.writers, now)
    return took


def answer_at_once(caller: Caller, asked: ProposeRequests, give: Callable[[ProposeAnswers], None]) -> None:
    give(ProposeAnswers((Applied(1, Done("00")),) * len(asked.requests)))


async def serve_null(home: Path, mesh_id: str, port: int, client: Path) -> None:
    """A node that answers at once."""
    node = in_place_of(home, mesh_id)
    node.knows(node.member(), peer_at(client))
    node.server.register_inline(PROPOSE, answer_at_once)
    await node.peers.run(await trio.open_tcp_listeners(port, host="127.0.0.1"))


def main() -> None:
    words = [word for word in sys.argv[1:] if word != "--null"]
    if "--null" in sys.argv:
        trio.run(serve_null, Path(words[0]), words[1], int(words[2]), Path(words[3]))
        return
    home, mesh_id, clients, writes_a_call, seconds, *nodes = words
    wire = find_leader(Path(home), mesh_id, nodes)
    took = write(wire, int(clients), float(seconds), int(writes_a_call))
    print(json.dumps({"writes": len(took) / float(seconds), "p99_s": percentile(took, 0.99)}))


if __name__ == "__main__":
    main()
