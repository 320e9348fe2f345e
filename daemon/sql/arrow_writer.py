"""The child process that encodes one query result as an Arrow stream, for `daemon.sql.arrow_answers`.

It uses the messages of `daemon.base.child_job`:

    daemon   {}
    child    {"ready": true}                          if pyarrow is available
    daemon   [COLUMNS, ROWS, IS_LAST]                 for each part of the result
    child    {"bytes": LENGTH} | {"invalid": TEXT}    the next bytes of the stream, or why a value has no form in Arrow
"""

from __future__ import annotations

from typing import Any

from daemon.base.child_job import TEXT_CHARS_MAX, messages, run_job, send, send_bytes
from mesh.errors import UsageError


def run(job: dict[str, Any]) -> dict[str, Any]:
    try:
        from daemon.sql.arrow_batches import Batches
    except ImportError as error:
        what, why = "this node cannot return results in Arrow format", "pyarrow is not installed"
        hint = "install freecloud with the `arrow` extra on that node, or request JSON or CSV"
        raise UsageError(what, why=why, hint=hint, code="accept") from error
    send(ready=True)
    batches = None
    for columns, rows, is_last in messages():
        if batches is None:  # the lines of COPY … TO STDOUT come without columns
            batches = Batches([("line", "text", -1)] if columns is None and rows else columns or [])
        try:
            send_bytes(batches.written(rows, is_last=is_last))
        except ValueError as error:
            send(invalid=str(error)[:TEXT_CHARS_MAX])
    return {"result": {}}


if __name__ == "__main__":
    run_job(run, "the Arrow writer process")
