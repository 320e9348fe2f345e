"""Converts a provider credential to and from the JSON object that the credential vault encrypts."""

from __future__ import annotations

import dataclasses
import json
from types import UnionType
from typing import Any, Literal, get_args, get_origin, get_type_hints

from scheduler.providers.credential import Credential
from scheduler.providers.vault.layout import damaged_entry


def encode_credential(credential: Credential) -> bytes:
    return json.dumps(dataclasses.asdict(credential), separators=(",", ":")).encode()


def decode_credential(plaintext: bytes, name: str) -> Credential:
    """Parse the plaintext of the entry `name`. Missing fields get their defaults, and unknown ones are ignored."""
    try:
        credential: Credential = _typed(json.loads(plaintext), Credential)
    except ValueError, TypeError, RecursionError:
        raise damaged_entry(name, "its content is not a credential") from None
    if credential.provider != name:
        raise damaged_entry(name, "it holds the credential of another provider")
    return credential


def _typed(value: Any, wanted: Any) -> Any:
    """Convert a JSON value to the annotated type, or raise TypeError."""
    origin, arguments = get_origin(wanted), get_args(wanted)
    if origin is UnionType:  # X | None
        return None if value is None else _typed(value, arguments[0])
    if origin is Literal and value in arguments:
        return value
    if origin is tuple and isinstance(value, list):
        return tuple(_typed(item, arguments[0]) for item in value)
    if isinstance(wanted, type) and dataclasses.is_dataclass(wanted) and isinstance(value, dict):
        hints = get_type_hints(wanted)
        return wanted(**{name: _typed(item, hints[name]) for name, item in value.items() if name in hints})
    if type(value) is wanted:
        return value
    raise TypeError("unexpected type")
