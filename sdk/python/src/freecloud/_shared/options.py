# Generated from cli/options.py by `make docs`. Do not edit.
"""The options that all commands share, and the API client that is built from them."""

from __future__ import annotations

from pathlib import Path

from freecloud.errors import UsageError


def text_of(content: bytes, name: str) -> str:
    """Decode a file or stdin as an editor or a shell saved it, without its byte order mark.

    Raises:
        UsageError: The content is not text.
    """
    from freecloud._shared.mesh_text_files import decode_text

    try:
        return decode_text(content)
    except ValueError as error:
        raise UsageError(f"cannot read {name}", why=str(error)) from error


def read_text(path: Path, bytes_max: int) -> str:
    """Read a text file that the user wrote.

    Raises:
        UsageError: The file is unreadable, too large or not text.
    """
    try:
        with path.open("rb") as file:
            content = file.read(bytes_max + 1)
    except OSError as error:
        raise UsageError(f"cannot read {path}", why=error.strerror or "") from error
    if len(content) > bytes_max:
        raise UsageError(f"{path} is larger than {bytes_max >> 10} KiB")
    return text_of(content, str(path))
