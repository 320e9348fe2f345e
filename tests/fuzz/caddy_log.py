"""Caddy's standard error, of which its supervisor keeps the line that explains a crash."""

from __future__ import annotations

import io
from types import SimpleNamespace

from daemon.edge.front.shim import LAST_WORDS_BYTES, Shim

EXAMPLES = (b'{"level":"error","msg":"Error: /a?token=b"}\npanic: nil map\nfatal error: later\n', b"Error: a", b"")
WORDS = (b"panic:", b"fatal error:", b"Error:", b"\n", b"\r", b"{", b"\xff", b"a" * 400)
PARSERS = {"daemon/edge/front/shim.py": "__init__ run _start _watch _greet _obey _listen _stop main"}


def parse(raw: bytes) -> None:
    shim = SimpleNamespace(_last_words=b"")
    assert Shim._read_log(shim, SimpleNamespace(stderr=io.BytesIO(raw))) == bool(raw)
    kept = shim._last_words
    assert len(kept) <= LAST_WORDS_BYTES and not kept.startswith(b"{") and not {*kept} & {*b"\r\n"}
    assert not kept or any(line.startswith(kept) for line in raw.splitlines())
