"""An app that does nothing to defend itself: it reads any body, and sends without an end into any WebSocket.

At `/never` it gives no answer, and a WebSocket at `/quiet` gets no message.
"""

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
                writer.write(UPGRADE + b"Sec-WebSocket-Accept: " + proof(key[1]) + b"\r\n\r\n")
                while not head.startswith(b"GET /quiet"):
                    writer.write(FRAME)
                    await writer.drain()
                    await asyncio.sleep(0)
            if key or head.startswith(b"GET /never"):
                break
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        while await reader.read(1 << 20):
            continue


def proof(key: bytes) -> bytes:
    return base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11", usedforsecurity=False).digest())


async def main() -> None:
    server = await asyncio.start_server(answer, "127.0.0.1", int(os.environ["PORT"]), backlog=1024)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
