# Generated from mesh/text_files.py by `make docs`. Do not edit.
"""Reading and decoding of the text files that users write, in the encodings that editors and shells save."""

from __future__ import annotations

import json
from pathlib import Path

from freecloud.errors import UsageError

_ADVICE = "save the file as UTF-8"


def encoding_of(start: bytes) -> str:
    """Name the Unicode encoding of a text from its first four bytes. The codec drops a byte order mark."""
    return json.detect_encoding(start)


def _codec(start: bytes, errors: str) -> tuple[str, str]:
    """Return the encoding and its error handler. Raise ValueError if the encoding would be a guess."""
    encoding = encoding_of(start)
    if encoding == "utf-32":
        raise ValueError(f"UTF-32 is not supported; {_ADVICE}")
    if encoding.endswith(("-le", "-be")):  # one in 128 files of random bytes starts like this
        raise ValueError(f"the content is binary, or UTF-16 without a byte order mark; {_ADVICE}")
    return encoding, "strict" if encoding == "utf-16" else errors


def decode_text(content: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, with or without a byte order mark, or UTF-16 with one. Drop the mark and keep line endings.

    Raises:
        ValueError: The content is in another encoding. The message never quotes the content, which may be secret.
    """
    encoding, errors = _codec(content, errors)
    try:
        return content.decode(encoding, errors)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(encoding, "replace").count("\n") + 1
        raise ValueError(f"line {line} is not valid {encoding.removesuffix('-sig').upper()}; {_ADVICE}") from None


def text_of(content: bytes, name: str, errors: str = "strict") -> str:
    """Decode a file or stdin as an editor or a shell saved it, without its byte order mark.

    Raises:
        UsageError: The content is not text.
    """
    try:
        return decode_text(content, errors)
    except ValueError as error:
        raise UsageError(f"cannot read {name}", why=str(error)) from error


def read_text(path: Path, bytes_max: int, errors: str = "strict") -> str:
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
    return text_of(content, str(path), errors)
