# Generated from cli/output.py by `make docs`. Do not edit.
"""Command output: results on stdout, everything else on stderr; tables and colours for people, JSON for programs.

`guard_terminals` makes stdout and stderr escape control characters when they are terminals, so a command cannot send
an escape sequence by mistake, whether it writes text or bytes. Only `write` (colours) and `Progress` bypass the guard.
Data written to a pipe or a file stays exact. Tables and messages are escaped there too: they usually end on a screen.
That includes line breaks, so a name cannot add a line to the output. Only `write` and `block` keep them.
"""

from __future__ import annotations


def count(number: int, noun: str) -> str:
    """Format a number with a regular noun: "1 file", "2 files"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"
