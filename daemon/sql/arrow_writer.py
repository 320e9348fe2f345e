"""The child process that encodes one query result as an Arrow stream, for `daemon.sql.arrow_answers`.

It reads JSON lines. The first checks that pyarrow is available; the others are [columns, rows, is_last]. Each reply is
a status byte, a four-byte length and a payload: `+` with the next bytes of the stream, or `-` with an error message.
"""

from __future__ import annotations

import json
import sys


def main() -> None:
    sys.stdin.readline()
    try:
        from daemon.sql.arrow_batches import Batches
    except ImportError as error:
        _reply(b"-", str(error).encode())
        return
    _reply(b"+", b"")
    batches = None
    for line in sys.stdin:
        columns, rows, is_last = json.loads(line)
        if batches is None:  # the lines of COPY … TO STDOUT come without columns
            batches = Batches([("line", "text", -1)] if columns is None and rows else columns or [])
        try:
            _reply(b"+", batches.written(rows, is_last=is_last))
        except ValueError as error:
            _reply(b"-", str(error).encode())


def _reply(sign: bytes, rest: bytes) -> None:
    sys.stdout.buffer.write(sign + len(rest).to_bytes(4) + rest)
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
