"""The one way in which a relay may write a request, whatever way it was written to it. It shares nothing with the
parsers of `mesh.http`: what any server reads alike, without a choice, cannot hide another request."""

from __future__ import annotations

import re

HEAD = re.compile(
    rb"[!#-'*+.0-9A-Z^-z|~-]+ (?P<target>/[!-~\x80-\xff]*|\*) HTTP/1\.1\r\n"
    rb"(?P<fields>(?:[!#-'*+.0-9^-z|~-]+: (?:[!-~\x80-\xff](?:[\t -~\x80-\xff]*[!-~\x80-\xff])?)?\r\n)+)\r\n"
)
FRAMING = re.compile(rb"content-length: (?P<length>0|[1-9]\d*)|transfer-encoding: chunked")
CHUNK = re.compile(rb"(0|[1-9a-f][0-9a-f]*)\r\n")


def whole_requests(said: bytes) -> list[bytes]:
    """The targets of the requests that came whole on one connection; the last may have been broken off."""
    targets: list[bytes] = []
    at = 0
    while said.find(b"\r\n\r\n", at) >= 0:
        head = HEAD.match(said, at)
        assert head is not None, said[at : at + 500]
        lines = head["fields"].split(b"\r\n")
        assert sum(line.startswith(b"host: ") for line in lines) == 1, lines
        at = _end_of_body(said, head.end(), lines)
        if at > len(said):
            break
        targets.append(head["target"])
    assert not re.search(rb"(?<!\r)\n", said[at:]), said[at : at + 500]
    return targets


def _end_of_body(said: bytes, at: int, lines: list[bytes]) -> int:
    """Beyond what was said, if it is not whole."""
    framing = [line for line in lines if re.match(rb"content.length:|transfer.encoding:", line)]
    if not framing:
        return at
    how = FRAMING.fullmatch(b"".join(framing))
    assert how is not None, framing
    if how["length"] is not None:
        return at + int(how["length"])
    while said.find(b"\r\n", at) >= 0:
        chunk = CHUNK.match(said, at)
        assert chunk is not None, said[at : at + 100]
        size = int(chunk[1], 16)
        at = chunk.end() + size + 2
        assert b"\r\n".startswith(said[at - 2 : at]), "nothing follows a chunk, not even a trailer"
        if not size:
            return at
    return len(said) + 1
