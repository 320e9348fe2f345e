"""Parses the multipart/form-data body of an S3 POST form: some fields, and then one file. No I/O.

Source: RFC 7578, and RFC 2046 section 5.1.1 for the delimiters.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from storage.s3.errors import S3Error, invalid_argument

FIELDS_BYTES_MAX = 20 * 1024
"""Of everything before the file's content, as in S3, and again of everything after it."""

FILENAME_BYTES_MAX = 1024
IGNORED_PREFIX = "x-ignore-"

_PADDING_MAX = 32
_BOUNDARY = re.compile(r"[ -~]{1,200}")
# Browsers send a backslash as it is, and other clients escape a quote with it.
_PARAMETER = re.compile(r';[ \t]*+([\w*-]++)[ \t]*+=[ \t]*+(?:"((?:\\"|[^"])*)"|([^;"]*+))')


class FormParser:
    """Collects the fields that precede the file, and passes the file's content through.

    As in S3, fields after the file are ignored. Every method, and the constructor, can raise S3Error.
    """

    def __init__(self, content_type: str) -> None:
        if content_type.partition(";")[0].strip().lower() != "multipart/form-data":
            message = 'A form must be sent as multipart/form-data. In HTML, set enctype="multipart/form-data".'
            raise S3Error(400, "RequestIsNotMultiPartContent", message)
        boundary = _parameters(content_type).get("boundary", "")
        if not _BOUNDARY.fullmatch(boundary):
            raise _malformed("its Content-Type header has no valid boundary")
        padding = rb"[ \t]{0,%d}" % _PADDING_MAX
        self._delimiter = re.compile(
            rb"\r\n--%b(?:(--)%b\r?\n|%b\r\n)" % (re.escape(boundary.encode()), *[padding] * 2)
        )
        self._delimiter_bytes_max = len(boundary) + _PADDING_MAX + 8
        self._buffer = b"\r\n"  # the first delimiter needs no line break before it
        self._left_bytes = FIELDS_BYTES_MAX + len(self._buffer)
        self._step: Callable[[], bool] = self._read_field
        self._name = ""  # of the field that is being read; "" if it is ignored
        self._content = b""
        self.fields: dict[str, str] = {}  # by lower-case name
        self.filename: str | None = None  # without its folders; None until the file begins

    def feed(self, data: bytes) -> bytes:
        """Return the file content that these bytes complete. The form is not known to be whole until `finish`."""
        self._buffer += data
        while self._step():
            pass
        if self._step != self._read_file:
            self._check_size(len(self._buffer))
        content, self._content = self._content, b""
        return content

    def finish(self) -> bytes:
        """Check that the form is whole and has a file, and return the rest of the file's content."""
        content = self.feed(b"\r\n")  # the last delimiter needs no line break after it
        if self._step != self._read_epilogue:
            raise _malformed("it ends before its closing boundary")
        if self.filename is None:
            raise _one_file()
        return content

    def _read_field(self) -> bool:
        found = self._delimiter.search(self._buffer)
        if found is None:
            return False
        value = self._take(found.end())[: found.start()]
        if self._name:
            self._add_field(self._name, _text(value, f"the field {self._name[:100]!r}"))
        self._step = self._read_epilogue if found[1] else self._read_headers
        return True

    def _add_field(self, name: str, value: str) -> None:
        if name in self.fields:
            if not name.startswith("x-amz-meta-"):
                raise invalid_argument(f"The form has the field {name[:100]!r} more than once.")
            value = f"{self.fields[name]},{value}"
        self.fields[name] = value

    def _read_headers(self) -> bool:
        end = self._buffer.find(b"\r\n\r\n")
        if end < 0:
            return False
        disposition = _disposition(_text(self._take(end + 4), "a field's name or a file's name"))
        name, has_file = disposition["name"].lower(), self.filename is not None
        if name != "file":
            self._name = "" if has_file or name.startswith(IGNORED_PREFIX) else name
            self._step = self._read_field
        elif has_file:
            raise _one_file()
        else:
            self.filename = _base_name(disposition.get("filename", ""))
            self._left_bytes, self._step = FIELDS_BYTES_MAX, self._read_file
        return True

    def _read_file(self) -> bool:
        buffer = self._buffer
        if found := self._delimiter.search(buffer):
            self._content, self._buffer = buffer[: found.start()], buffer[found.end() :]
            self._step = self._read_epilogue if found[1] else self._read_headers
            return True
        certain = max(0, len(buffer) - self._delimiter_bytes_max)  # the rest may be the start of a delimiter
        self._content, self._buffer = buffer[:certain], buffer[certain:]
        return False

    def _read_epilogue(self) -> bool:
        self._take(len(self._buffer))
        return False

    def _take(self, size_bytes: int) -> bytes:
        self._check_size(size_bytes)
        self._left_bytes -= size_bytes
        taken, self._buffer = self._buffer[:size_bytes], self._buffer[size_bytes:]
        return taken

    def _check_size(self, size_bytes: int) -> None:
        if size_bytes > self._left_bytes:
            where = "before" if self.filename is None else "after"
            message = (
                f"The form has more than {FIELDS_BYTES_MAX} bytes {where} its file. The file's field is named 'file'."
            )
            raise S3Error(400, "MaxPostPreDataLengthExceededError", message)


def _disposition(headers: str) -> dict[str, str]:
    """Return the parameters of a part's Content-Disposition header."""
    found: dict[str, str] = {}
    for line in headers.split("\r\n"):
        name, _, value = line.lower().partition(":")
        if name == "content-disposition":
            found = _parameters(line)
        elif name == "content-transfer-encoding" and value.strip() not in ("7bit", "8bit", "binary"):
            raise _malformed("a part has a Content-Transfer-Encoding other than binary")
    if "name" not in found:
        raise _malformed("a part has no Content-Disposition header with a name")
    return found


def _parameters(header: str) -> dict[str, str]:
    return {
        name.lower(): quoted.replace('\\"', '"') or bare.strip() for name, quoted, bare in _PARAMETER.findall(header)
    }


def _base_name(path: str) -> str:
    name = path.replace("\\", "/").rpartition("/")[2]
    if len(name.encode()) > FILENAME_BYTES_MAX:
        raise invalid_argument(f"The name of the file has more than {FILENAME_BYTES_MAX} bytes.")
    return name


def _text(raw: bytes, what: str) -> str:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise _malformed(f"{what} is not UTF-8") from None


def _malformed(why: str) -> S3Error:
    return S3Error(400, "MalformedPOSTRequest", f"The form is not valid multipart/form-data: {why}.")


def _one_file() -> S3Error:
    return S3Error(400, "IncorrectNumberOfFilesInPostRequest", "A form needs exactly one field named 'file'.")
