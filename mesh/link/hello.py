"""The hello: the handshake message that two nodes send each other first on a new connection.

It names the sender's node id, mesh, epoch (raised by `freecloud recover`), applied Raft index and current run.

It is sent only after the peer's certificate is found in the trust store, so non-members never see it.
"""

from __future__ import annotations

import trio

from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, RefusedError, UnreachableError
from mesh.levels import MINIMUM_LEVEL
from mesh.link.close_reason import RejectedByPeer, read_close_reason
from mesh.link.framing import HELLO_BYTES_MAX, Frame, FrameDecoder, FrameKind, encode_frame
from mesh.names import MeshId, NodeId
from mesh.security.tls import UNKNOWN_PEER, TlsStream
from mesh.versioned import Codec, Limits

LINK = Codec(Limits(total_bytes_max=HELLO_BYTES_MAX, text_bytes_max=256, bytes_max=64, items_max=16))

_RECEIVE_BYTES = 32 * 1024


@LINK.message("link.hello")
@dataclass(frozen=True, slots=True)
class Hello:
    """The handshake message in which a node describes itself to a peer on a new connection.

    The node that has applied less of the cluster's Raft log catches up before it serves the other's RPCs.
    """

    mesh_id: MeshId
    node_id: NodeId
    epoch: int
    ledger_index: int
    store_id: bytes
    boot_counter: int
    boot_nonce: bytes
    program_version: str
    feature_level: int
    addresses: tuple[str, ...]  # host:port of its mesh listener


FOREIGN = "link.foreign"
TOO_OLD = "link.too-old"


@dataclass(slots=True)
class HelloResult:
    """A peer's handshake message, the frames that arrived right after it, and the decoder for further frames."""

    hello: Hello
    decoder: FrameDecoder
    early_frames: list[Frame]


async def exchange_hellos(tls: TlsStream, own: Hello, expected: NodeId) -> HelloResult:
    """Send this node's handshake message (hello) and wait for the peer's. The caller sets the timeout.

    Args:
        tls: An established TLS stream whose peer certificate is in the trust store.
        own: This node's hello.
        expected: The node that owns the peer's certificate.

    Raises:
        RejectedByPeer: The peer knows this node and has rejected it permanently.
        RefusedError: The peer does not know this node (`UNKNOWN_PEER`), belongs to another mesh (`FOREIGN`), or runs
            a version that is too old (`TOO_OLD`).
        UnreachableError: The connection ended.
        ProtocolError: The first frame is not a valid hello, or names another node.
    """
    decoder = FrameDecoder()
    frames: list[Frame] = []
    try:
        await tls.send_all(encode_frame(FrameKind.HELLO, LINK.encode(own)))
        while not frames:
            received = await tls.receive_some(_RECEIVE_BYTES)
            if not received:
                raise UnreachableError("the peer closed the connection before identifying itself")
            frames.extend(decoder.feed(received))
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        if tls.refused:
            raise RefusedError("the peer does not recognize this node as a member", code=UNKNOWN_PEER) from error
        raise UnreachableError("the connection failed before the peer identified itself", why=str(error)) from error
    if frames[0].kind == FrameKind.LAST_WORD:
        raise RejectedByPeer(read_close_reason(frames[0].payload))
    if frames[0].kind != FrameKind.HELLO:
        raise ProtocolError("expected a HELLO frame", why=f"got {FrameKind(frames[0].kind).name}")
    hello = LINK.decode(frames[0].payload, Hello)
    if hello.node_id != expected:
        raise ProtocolError("the peer's node id does not match its certificate")
    if hello.mesh_id != own.mesh_id:
        raise RefusedError("the peer belongs to another mesh", why=hello.mesh_id, code=FOREIGN)
    if hello.feature_level < MINIMUM_LEVEL:
        why = f"it supports feature level {hello.feature_level}, and this version needs {MINIMUM_LEVEL}"
        raise RefusedError("the peer's version is too old", why=why, hint="upgrade that node", code=TOO_OLD)
    return HelloResult(hello, decoder, frames[1:])
