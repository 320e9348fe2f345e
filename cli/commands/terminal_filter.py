"""Filters the terminal output of a command on an untrusted node.

Text, colours and cursor movement pass. Everything that makes a terminal answer, or that acts outside its screen, is
dropped: queries, the clipboard, titles, links and window operations.

Source: the syntax of ECMA-48, section 5.4, and xterm's "Control Sequences".
"""

from __future__ import annotations

import codecs
import re

HELD_CHARACTERS_MAX = 4096
"""Of an unfinished sequence. A longer one loses its escape character and is shown as text."""

_SEQUENCE = r"\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]+[0-~]|[0-OQ-WYZ\\`-~])"
_CONTROL = r"[\x00-\x06\x0b\x0c\x10-\x1f\x7f-\x9f]"
_SPECIAL = re.compile(f"{_SEQUENCE}|{_CONTROL}")
_UNFINISHED = re.compile(r"\x1b(?:\[[0-?]*[ -/]*|[\]PX^_][^\x07\x1b]*\x1b?|[ -/]*)\Z")

_MODE = r"(?:1|7|12|25|47|1000|1002|1003|1006|1047|1048|1049|2004)"
_ALLOWED = re.compile(
    rf"\x1b(?:\[[0-9;:]*[@A-HJ-MPSTXZ`abdefmrsu]|\[4[hl]|\[\?{_MODE}(?:;{_MODE})*[hl]|[78DEM=>]|[()][0B])"
)


class TerminalFilter:
    """Removes unsafe terminal escape sequences from the output of a command on an untrusted node.

    The output may arrive in pieces that end inside a character or an escape sequence.
    """

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")(errors="replace")
        self._held = ""

    def feed(self, piece: bytes) -> bytes:
        """Return what may be written to the terminal now."""
        text, self._held = self._held + self._decoder.decode(piece), ""
        if unfinished := _UNFINISHED.search(text, max(0, len(text) - HELD_CHARACTERS_MAX)):
            text, self._held = text[: unfinished.start()], unfinished[0]
        return _SPECIAL.sub(lambda found: found[0] if _ALLOWED.fullmatch(found[0]) else "", text).encode()
