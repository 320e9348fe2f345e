"""An app that does nothing to defend itself: it reads any body, and sends without an end into any WebSocket."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os
import re
from contextlib import closing, suppress

UPGRADE = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
FRAME = b"\x82\x7f" + (65536).to_bytes(8, "big") + bytes(65536)


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, EOFError):
        while (head := await reader.readuntil(b"\r\n\r\n")).startswith(b"GET "):
            if key := re.search(rb"(?i)sec-websocket-key: (\S+)", head):
                await flood(writer, key[1])
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        while await reader.read(1 << 20):
            continue


async def flood(writer: asyncio.StreamWriter, key: bytes) -> None:
    proof = base64.b64encode(
        hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11", usedforsecurity=False).digest()
    )
    writer.write(UPGRADE + b"Sec-WebSocket-Accept: " + proof + b"\r\n\r\n")
    while True:
        writer.write(FRAME)
        await writer.drain()
        await asyncio.sleep(0)


async def main() -> None:
    server = await asyncio.start_server(answer, "127.0.0.1", int(os.environ["PORT"]), backlog=1024)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
