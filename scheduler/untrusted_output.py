"""Checks the log lines and errors that an untrusted node sends, before anything shows or stores them. No I/O."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from mesh.errors import FreecloudError, ProtocolError, rebuild
from mesh.names import NodeId
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.trust import may_run
from scheduler.runtimes.logs import STREAMS, escape_controls
from scheduler.runtimes.messages import LogLine, LogLines, LogsRequest

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState


AT_MS_MAX = 253_402_300_799_000
"""The end of the year 9999, the last time that can be shown."""

TAIL_BYTES_MAX = 32 * 1024 * 1024
"""Of one answer that does not follow the log."""

LINE_BYTES = 64
"""Counted for each line and each message, beside the text."""

_CODE = re.compile(r"[a-z0-9][a-z0-9.-]{0,59}")


def may_have_logs(state: LedgerState, node_id: NodeId, app: str) -> bool:
    """Return whether a member may be asked for an app's logs: it is trusted, or a release of the app allows it."""
    member = state.members[node_id]
    if member.trusted:
        return True
    manifests = (decode_manifest(release.manifest) for (name, _), release in state.releases.items() if name == app)
    return any(may_run(manifest, member, node_id in state.hosted) for manifest in manifests)


def check_line(line: LogLine) -> None:
    """Raise ProtocolError if a line has a time or a stream that cannot be shown. Its text is escaped when it is."""
    if not 0 <= line.at_ms <= AT_MS_MAX or line.stream not in STREAMS.values():
        raise ProtocolError("the node sent an invalid line of output")


def printable_error(error: FreecloudError) -> FreecloudError:
    """Return another node's error without control characters, and with a well-formed code."""
    code = error.stable_code if _CODE.fullmatch(error.stable_code) else "failed"
    return rebuild(code, error.kind, *map(escape_controls, (error.what, error.why, error.hint)))


class LogCheck:
    """Validates the app logs that an untrusted node returns for one request: their size, replica ids and lines."""

    def __init__(self, node_id: NodeId, request: LogsRequest) -> None:
        self._node_id = node_id
        self._request = request
        self._replica_id = re.compile(rf"{re.escape(request.app)}-[0-9]{{1,18}}")
        self._bytes = 0

    def accepts(self, piece: LogLines, state: LedgerState) -> bool:
        """Return whether a piece may be shown. One about a replica that is now on another node is dropped.

        Raises:
            ProtocolError: The piece is invalid, or the answer is too long.
        """
        self._bytes += LINE_BYTES + sum(LINE_BYTES + len(line.text) for line in piece.lines)
        if self._bytes > TAIL_BYTES_MAX and not self._request.follow:
            raise ProtocolError(f"the node sent more than {TAIL_BYTES_MAX >> 20} MiB of logs")
        if not piece.replica_id and not piece.lines:  # the end of the existing lines
            return True
        if not self._replica_id.fullmatch(piece.replica_id) or self._request.replica_id not in ("", piece.replica_id):
            raise ProtocolError("the node sent logs that were not requested")
        for line in piece.lines:
            check_line(line)
        assignment = state.assignments.get(piece.replica_id)
        return assignment is None or assignment.node == self._node_id
