"""An entry of the audit log while its request runs.

Only the fields named here are copied from a request, so a new route records no secret by accident. Of an error, only
the code is kept, because its text may quote a row.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import field
from typing import Any

from daemon.base.clock import when
from daemon.base.escaping import one_line
from daemon.documents.audit import AuditEntry, AuditKind, AuditOutcome
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, OutcomeUnknown

ADMINS, OTHERS, SCHEMA, DATA, DENIED, ANONYMOUS = "admins", "others", "schema", "data", "denied", "anonymous"
"""The parts of the log. Each has its own space, so the entries of one never displace those of another."""

TARGETS = ("name", "app", "project", "bucket")
"""The fields that name the object, if the path does not."""

PLAIN_FIELDS = frozenset(
    {"accept_loss", "all", "buckets", "database", "drain", "dry_run", "entry", "force", "id", "names", "node", "on"}
    | {"path", "provider", "read_only", "ref", "remove", "remove_secrets", "replica", "replicas", "role", "scope"}
    | {"scopes", "snapshot", "table", "to", "tty", "unset", "user", "version", "volume", *TARGETS}
    | {"dashboard", "hooks", "inside", "point", "redirect"}
)
MAPPING_FIELDS = frozenset({"secrets", "set", "settings", "values"})
"""Only their keys are recorded."""

NAME_FIELDS = frozenset({"remove", "remove_secrets", "unset"})
GOOD_OUTCOMES = (None, "healthy", "stopped", "restarted")
UNKNOWN_SQL_OUTCOME = "08007"
TEXT_MAX, ITEMS_MAX, DETAILS_MAX = 200, 20, 12

_CREDENTIAL = re.compile(r"(?<=://)[^/\s]+(?=@)|(?<=\bfct_[0-9a-f]{8}_)\S+")
_MANIFEST_NAME = re.compile(r"""^name: *["']?([a-z0-9-]{1,63})["']? *(?:#.*)?\r?$""", re.MULTILINE)
_PROGRAM = re.compile(r"[\w./+-]{1,64}")


@dataclass(slots=True)
class Entry:
    """A request that is being recorded. Its handler may add to `details`."""

    at_ms: int
    part: str
    kind: AuditKind
    who: str
    user: str
    token_id: str
    address: str
    action: str
    summary: str
    target: str = ""
    details: dict[str, str] = field(default_factory=dict)
    outcome: AuditOutcome = "started"
    code: str = ""
    count: int = 1
    id: str = ""  # set when it is first written
    names_files: bool = False  # its field `key` is a file's name, and not a cryptographic key
    job: Callable[[], Awaitable[Mapping[str, Any]]] | None = None  # waits for work that may outlast the request

    def note_request(self, fields: Mapping[str, Any]) -> None:
        """Keep the harmless fields of a request's body or query."""
        for name, value in fields.items():
            if value is None or value is False or self.part == ANONYMOUS:
                continue
            if name in TARGETS and not self.target and isinstance(value, str):
                self.target = value[:TEXT_MAX]
            elif name in PLAIN_FIELDS or (name == "key" and self.names_files):
                self._note(name, value if isinstance(value, list) else [value])
            elif name in MAPPING_FIELDS and isinstance(value, dict):
                self._note(name, list(value))
            elif name == "command" and isinstance(value, list) and value and _PROGRAM.fullmatch(str(value[0])):
                self.details["program"] = value[0]
            elif name == "manifest" and not self.target and (found := _MANIFEST_NAME.search(str(value)[:4096])):
                self.target = found[1]

    def _note(self, name: str, values: list[Any]) -> None:
        texts = [str(each)[:TEXT_MAX] for each in values[:ITEMS_MAX] if isinstance(each, str | int)]
        if name in NAME_FIELDS or name in MAPPING_FIELDS:
            texts = [text.partition("=")[0] for text in texts]  # NAME=value, sent by mistake
        if any(texts):
            self.details[name] = "yes" if values[0] is True else ", ".join(texts)

    def note_answer(self, answer: Mapping[str, Any]) -> None:
        """Keep the object, the release and the outcome that a response, or a line of one, names."""
        if not self.target:
            self.target = next((answer[name] for name in TARGETS if isinstance(answer.get(name), str)), "")
        for name in ("release", "exit_code"):
            if isinstance(answer.get(name), int):
                self.details[name] = str(answer[name])
        if (outcome := answer.get("outcome")) not in GOOD_OUTCOMES and isinstance(outcome, str):
            self.outcome, self.code = ("unknown", "") if outcome == "unknown" else ("failed", outcome)

    def fail(self, error: FreecloudError) -> None:
        self.code = error.stable_code
        if isinstance(error, OutcomeUnknown) or self.code.endswith(UNKNOWN_SQL_OUTCOME):
            self.outcome = "unknown"
        elif self.code == "scope":
            self.outcome, self.part = "refused", DENIED
        else:
            self.outcome = "refused" if error.kind is Kind.REFUSED and "statement" not in self.details else "failed"

    def end(self, outcome: AuditOutcome, code: str = "") -> None:
        """Set the outcome, unless the entry has one."""
        if self.outcome == "started":
            self.outcome, self.code = outcome, code

    def document(self, node: str) -> AuditEntry:
        return {
            "id": self.id,
            "at": when(self.at_ms),
            "node": node,
            "who": _safe(self.who),
            "user": _safe(self.user) or None,
            "token_id": self.token_id or None,
            "address": _safe(self.address),
            "kind": self.kind,
            "action": self.action,
            "summary": self.summary,
            "target": _safe(self.target),
            "details": {name: _safe(text) for name, text in list(self.details.items())[:DETAILS_MAX]},
            "outcome": self.outcome,
            "code": _safe(self.code) or None,
            "count": self.count,
        }


def _safe(text: str) -> str:
    """Mask a credential that was pasted in place of a name, escape control characters, and bound the length."""
    text = one_line(_CREDENTIAL.sub("***", text[: 2 * TEXT_MAX]))
    return text if len(text) <= TEXT_MAX else text[: TEXT_MAX - 1] + "…"
