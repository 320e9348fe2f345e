"""Parses the signed policy of an S3 POST form, and checks the form's fields against it. No I/O."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from datetime import datetime

from mesh.dataclass import dataclass
from mesh.text_files import decode_text
from storage.s3.errors import S3Error, access_denied

_NEED_NO_CONDITION = frozenset(("policy", "x-amz-signature", "signature", "awsaccesskeyid"))
_EXPIRATION = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]{5,18}(Z|[+-][0-9:]{4,5})")
_SIZE = re.compile(r"[0-9]{1,19}")
_STRING_OR_LAST_COMMA = re.compile(r'("(?:[^"\\]|\\.)*+"?)|,(?=\s*+[\]}])', re.DOTALL)
_ESCAPE = re.compile(r"\\.")
_S3_ESCAPES = {r"\$": "$", r"\v": r"\u000b"}


@dataclass(frozen=True, slots=True)
class Condition:
    operator: str  # "eq" or "starts-with"
    field: str  # in lower case
    value: str

    def allows(self, given: str) -> bool:
        if self.operator == "eq":
            return given == self.value
        if self.field == "content-type" and "," not in self.value:  # browsers use the last type of a list
            return all(each.strip().startswith(self.value) for each in given.split(","))
        return given.startswith(self.value)


@dataclass(frozen=True, slots=True)
class Policy:
    expires_s: float  # Unix time
    conditions: tuple[Condition, ...]
    size_bytes_min: int
    size_bytes_max: int | None

    def check_fields(self, fields: Mapping[str, str], now_s: float) -> None:
        """Raise AccessDenied unless every condition holds, and every field has one. A missing field is empty."""
        if now_s > self.expires_s:
            raise access_denied("the form's policy has expired")
        for each in self.conditions:
            if not each.allows(fields.get(each.field, "")):
                shown = json.dumps([each.operator, f"${each.field}", each.value], ensure_ascii=False)
                raise access_denied(f"the form does not meet the policy's condition {shown}")
        if extra := sorted(fields.keys() - _NEED_NO_CONDITION - {each.field for each in self.conditions}):
            raise access_denied(f"the policy has no condition for these fields: {', '.join(extra)[:200]}")

    def check_size(self, size_bytes: int, *, is_whole: bool) -> None:
        """Raise S3Error if a file that has at least, or if `is_whole` exactly, this size is not allowed."""
        if self.size_bytes_max is not None and size_bytes > self.size_bytes_max:
            message = f"The file is larger than the {self.size_bytes_max} bytes that the form's policy allows."
            raise S3Error(400, "EntityTooLarge", message, {"MaxSizeAllowed": str(self.size_bytes_max)})
        if is_whole and size_bytes < self.size_bytes_min:
            message = f"The file has {size_bytes} bytes, and the form's policy requires {self.size_bytes_min}."
            raise S3Error(400, "EntityTooSmall", message, {"MinSizeAllowed": str(self.size_bytes_min)})


def parse_policy(encoded: str) -> Policy:
    """Read the `policy` field of a form. Raises S3Error if it is invalid."""
    try:
        text = decode_text(base64.b64decode("".join(encoded.split()), validate=True))
        document = json.loads(_STRING_OR_LAST_COMMA.sub(_as_json, text))
    except ValueError, RecursionError:
        raise _invalid("it is not JSON in Base64") from None
    if not isinstance(document, dict) or not isinstance(document.get("conditions"), list):
        raise _invalid("it must be an object with a list named 'conditions'")
    conditions: list[Condition] = []
    ranges: list[tuple[int, int]] = []
    for each in document["conditions"]:
        match each:
            case dict() if each:
                conditions += [_condition("eq", name, value) for name, value in each.items()]
            case [str(kind), least, most] if kind.lower() == "content-length-range":
                ranges.append((_size(least), _size(most)))
            case [str(kind), str(name), value] if kind.lower() in ("eq", "starts-with") and name.startswith("$"):
                conditions.append(_condition(kind.lower(), name[1:], value))
            case _:
                forms = (
                    '{"FIELD": VALUE}, ["eq" or "starts-with", "$FIELD", VALUE] or ["content-length-range", MIN, MAX]'
                )
                raise _invalid(f"a condition must be {forms}")
    least, most = max((each[0] for each in ranges), default=0), min((each[1] for each in ranges), default=None)
    return Policy(_expiration(document.get("expiration")), tuple(conditions), least, most)


def _as_json(found: re.Match[str]) -> str:
    """Translate what S3 allows beyond JSON: a comma after the last item, and two more escapes."""
    return _ESCAPE.sub(lambda escape: _S3_ESCAPES.get(escape[0], escape[0]), found[1] or "")


def _condition(operator: str, field: str, value: object) -> Condition:
    if type(value) not in (str, int):
        raise _invalid(f"the value for {field[:100]!r} must be a string")
    return Condition(operator, field.lower(), str(value))


def _size(value: object) -> int:
    text = str(value).removesuffix(".0") if isinstance(value, str | int | float) else ""
    if not _SIZE.fullmatch(text):
        raise _invalid("content-length-range takes two whole numbers of bytes")
    return int(text)


def _expiration(value: object) -> float:
    try:
        if isinstance(value, str) and _EXPIRATION.fullmatch(value):
            return datetime.fromisoformat(value).timestamp()
    except ValueError as error:
        raise _invalid(f"its 'expiration' is not a time ({error})") from None
    raise _invalid("it needs an 'expiration' such as 2030-01-31T12:00:00Z")


def _invalid(why: str) -> S3Error:
    return S3Error(400, "InvalidPolicyDocument", f"The form's policy is not valid: {why}.")
