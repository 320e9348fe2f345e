"""Both ends of a request to prepare an image on a node that has the tools. The work ends when the requester leaves."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator
from contextlib import suppress

import trio

from daemon.apps.images.building import build_image
from daemon.apps.images.messages import ARCHIVE_TUNNEL, IMAGES, ImageProgress, LoadedImage, PrepareImage
from daemon.apps.images.preparer import ImagePreparer
from daemon.base.clock import deadline_in
from mesh.errors import ExhaustedError, FailedError, FreecloudError, UnavailableError
from mesh.link.methods import FAILURE, SUCCESS, failure_of, rebuilt
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.failures import sole_error
from mesh.rpc.tunnel import Tunnel
from scheduler.images.failures import DISK_FULL, disk_full, is_disk_full
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import decode_manifest
from storage.replication.write_quorum import StoreFullError

PREPARE_S = 4 * 3600.0
"""For the whole work, including the wait for other builds. Each step has a shorter limit."""

FETCH_S, OPEN_S, DRAIN_S = 600.0, 30.0, 30.0
PIECE_BYTES, REPLY_BYTES_MAX = 64 * 1024, 1 << 20

LINES_WAITING_MAX, LINES_PER_MESSAGE, LINE_CHARS_MAX = 2000, 100, 2000


class Reports:
    """Holds the progress that the requester has not read yet. If it reads slowly, the oldest lines are dropped."""

    def __init__(self) -> None:
        self._status = ""
        self._lines: deque[str] = deque(maxlen=LINES_WAITING_MAX)
        self._dropped = 0
        self._result: Image | FreecloudError | None = None
        self._changed = trio.Event()

    def status(self, text: str) -> None:
        self._status = text[:LINE_CHARS_MAX]
        self._changed.set()

    def line(self, text: str) -> None:
        self._dropped += len(self._lines) == LINES_WAITING_MAX
        self._lines.append(text[:LINE_CHARS_MAX])
        self._changed.set()

    def finish(self, result: Image | FreecloudError) -> None:
        self._result = result
        self._changed.set()

    async def next(self) -> ImageProgress:
        """Wait for the next message. After all output, return the image or raise the error."""
        while not (self._status or self._lines):
            if isinstance(image := self._result, FreecloudError):
                raise image
            if image is not None:
                return ImageProgress(images=(LoadedImage(image.architecture, image.digest, image.size_bytes),))
            self._changed = trio.Event()
            await self._changed.wait()
        lines = [f"({self._dropped} lines are left out)"] if self._dropped else []
        lines += [self._lines.popleft() for _ in range(min(len(self._lines), LINES_PER_MESSAGE))]
        status, self._status, self._dropped = self._status, "", 0
        return ImageProgress(status, tuple(lines))


async def prepare(node: ImagePreparer, sender: NodeId, request: PrepareImage) -> AsyncGenerator[ImageProgress]:
    """Pull or build, and yield the progress. The work has a task of its own, because a generator cannot hold one."""
    reports = Reports()

    async def work() -> None:
        result: Image | FreecloudError
        result = FailedError("cannot prepare the image", why="an internal error", hint="see `freecloud events`")
        try:
            result = await _pull_or_build(node, sender, request, reports)
        except (FreecloudError, OSError, BaseExceptionGroup) as error:
            result = _explained(error, "cannot prepare the image")
        finally:
            reports.finish(result)

    scope = node.images.core.tasks.start("image preparation", work, restarts=False)
    try:
        while not (message := await reports.next()).images:
            yield message
        yield message
    finally:
        scope.cancel()


async def _pull_or_build(node: ImagePreparer, sender: NodeId, request: PrepareImage, reports: Reports) -> Image:
    manifest = decode_manifest(request.manifest)
    assert manifest.container is not None
    node.images.core.headroom.check_data_addition()
    if manifest.container.dockerfile is None:
        from daemon.apps.images.pulling import pull_image

        if not node.transfers.value:
            reports.status("waiting for other pulls to finish")
        async with node.transfers:
            return await pull_image(node.images, manifest.container.image, request.architecture, reports.status)
    with node.bundles.holding(request.bundle):
        await node.exchange.ensure(request.bundle, [sender], deadline=deadline_in(FETCH_S))
        return await build_image(node.images, manifest, node.bundles, request.bundle, reports.line)


def _explained(error: BaseException, what: str) -> FreecloudError:
    """Give a full disk one code, whichever step has met it."""
    known = sole_error(error)
    if known.stable_code == "build.failed":
        return known
    if isinstance(known, StoreFullError):
        return ExhaustedError(what, why=f"the mesh's store is full: {known.why}", hint=known.hint, code=DISK_FULL)
    return disk_full(what, "the node's disk is full") if is_disk_full(known.why) else known


async def serve_archive(node: ImagePreparer, tunnel: Tunnel) -> None:
    """Load the archive that `send_archive` sends."""
    from daemon.apps.images.archives import load_archive

    async def pieces() -> AsyncIterator[bytes]:
        while piece := await tunnel.receive_some(PIECE_BYTES):
            yield piece

    await tunnel.send_all(b"")  # accepts the tunnel
    with trio.move_on_after(PREPARE_S):
        try:
            node.images.core.headroom.check_data_addition()
            async with node.transfers:
                reply = SUCCESS + IMAGES.encode(ImageProgress(images=tuple(await load_archive(node.images, pieces()))))
        except (FreecloudError, OSError) as error:
            reply = failure_of(_explained(error, "cannot load the image archive"))
        await tunnel.send_all(reply)
        await tunnel.send_eof()
        with trio.move_on_after(DRAIN_S):  # closing with unread data could discard the reply
            async for _ in pieces():
                continue


async def send_archive(peers: Peers, node: NodeId, name: str, content: AsyncIterable[bytes]) -> tuple[LoadedImage, ...]:
    """Have a node, which may be this one, load an archive. It may refuse before it has all of it."""
    tunnel, reply = await peers.open_tunnel(node, ARCHIVE_TUNNEL, b"", deadline=deadline_in(OPEN_S)), bytearray()

    async def receive() -> None:
        with suppress(trio.BrokenResourceError):  # reported below
            while len(reply) < REPLY_BYTES_MAX and (piece := await tunnel.receive_some(PIECE_BYTES)):
                reply.extend(piece)
        nursery.cancel_scope.cancel()

    try:
        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = deadline_in(PREPARE_S)
            nursery.start_soon(receive)
            with suppress(trio.BrokenResourceError):  # the reply has the reason
                async for piece in content:
                    await tunnel.send_all(piece)
                await tunnel.send_eof()
    except BaseExceptionGroup as group:
        raise group.exceptions[0] from None  # that of `content`, such as a client that has left
    finally:
        with trio.CancelScope(shield=True):
            await tunnel.aclose()
    if reply.startswith(FAILURE):
        raise rebuilt(bytes(reply[1:]))
    if not reply.startswith(SUCCESS):
        raise UnavailableError("cannot load the image archive", why=f"the connection to {name} ended", hint="try again")
    return IMAGES.decode(bytes(reply[1:]), ImageProgress).images
