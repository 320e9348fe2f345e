"""What an app writes: the output of a failed command, and a page whose localhost addresses are replaced."""

from __future__ import annotations

from scheduler.builds.failed_line import failed_line
from scheduler.static.addresses import Replacer, public_addresses, public_head

ADDRESSES = public_addresses({"host": "shop.example", "x-forwarded-proto": "https"}, 3000, 5000)
EXAMPLES = (
    b'fetch("http://localhost:5000/a"); `ws://127.0.0.1:3000`; \\"http://localhost:5000 \'http://localhost:50001\'',
    b"HTTP/1.1 302 Found\r\nLocation: http://localhost:3000/a\r\nSet-Cookie: a=b; Path=/in\r\n\r\n",
    b'Traceback (most recent call last):\n  File "a.py", line 1\n    import b\nModuleNotFoundError: b',
    b"[0] a.ts(1,2): error TS1: a\nnpm error code 1",
    *(b'npm error Missing script: "build"', b"a is required:\nb", b"no luck"),
)
WORDS = (b"\n", b"\r\n", b'"', b"\\", b"http://localhost:3000", b"ws", b"0", b":", b" ", b"npm error ", b"Error: ")
PARSERS = {"scheduler/builds/failed_line.py": "", "scheduler/static/addresses.py": "public_addresses"}


def parse(raw: bytes) -> None:
    """Check that a page comes out the same in whatever pieces it arrives."""
    lines = raw.decode(errors="replace").splitlines()
    assert "\n" not in failed_line(lines, lines[2:])
    assert public_head(raw, ADDRESSES, "/_api").count(b"\r\n") == raw.count(b"\r\n")
    assert _replaced(raw, 1 + len(raw) % 7 + len(raw) // 200) == _replaced(raw, len(raw) + 1)


def _replaced(page: bytes, piece_bytes: int) -> bytes:
    replacer, pieces = Replacer(ADDRESSES), [page[at : at + piece_bytes] for at in range(0, len(page), piece_bytes)]
    return b"".join(map(replacer.feed, [*pieces, b""]))
