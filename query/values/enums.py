"""Enum values as clients read and write them: the label, in both the text and the binary format."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.catalog.definitions import EnumType
from query.context.settings import Settings
from query.context.type_scope import SCOPE
from query.errors import SqlError, unsupported
from query.types import ELEMENT_OF, REGTYPE, Value
from query.values.arrays import array_codec
from query.values.codecs import Codec
from query.values.texts import decoded

INDEXED_MAX = 500
"""Versions of enum types whose labels are kept in dictionaries."""


@dataclass(frozen=True, slots=True)
class Labels:
    enum: EnumType
    keys: dict[str, bytes]  # in sort order
    names: dict[Value, str]


_indexed: dict[int, Labels] = {}
"""By the identity of the catalog record, which the entry keeps alive."""


def labels_of(type_: int, settings: Settings, *, newest: bool = False) -> Labels:
    """Find an enum in the catalog of the statement that is being bound, or else in the session's.

    Args:
        newest: Include the labels that others have committed since the session has last looked.
    """
    scope = SCOPE.get()
    enum = None
    if settings.objects is not None and (newest or scope is None):
        enum = settings.objects.enum(type_, newest=newest)
    elif scope is None:
        raise unsupported("converting an enum value to or from text outside of a session")
    if enum is None and scope is not None:
        enum = scope.catalog.enum(type_)
    if enum is None:
        raise SqlError("42704", f"type with OID {type_} does not exist")
    found = _indexed.get(id(enum))
    if found is None:
        if len(_indexed) >= INDEXED_MAX:
            _indexed.clear()
        keys = {label.name: label.key for label in enum.labels}
        found = _indexed[id(enum)] = Labels(enum, keys, {key: name for name, key in keys.items()})
    return found


def _type_name(type_: int, settings: Settings) -> str | None:
    scope = SCOPE.get()
    if scope is None and settings.objects is not None:
        return settings.objects.name_of(REGTYPE, type_)
    return None if scope is None else scope.name_of(type_)


def enum_codec(type_: int, session: Settings) -> Codec:
    """Make the codec of an enum or of its array type. The binary format takes its labels from `session`."""
    if type_ in ELEMENT_OF:
        return array_codec(ELEMENT_OF[type_], enum_codec(ELEMENT_OF[type_], session))

    def read_text(text: str, _typmod: int, settings: Settings) -> Value:
        key = labels_of(type_, settings).keys.get(text) or labels_of(type_, settings, newest=True).keys.get(text)
        if key is None:
            raise SqlError("22P02", f'invalid input value for enum {_type_name(type_, settings)}: "{text}"')
        if settings.objects is not None and settings.objects.is_new_label(type_, key):
            what = f'unsafe use of new value "{text}" of enum type {_type_name(type_, settings)}'
            raise SqlError("55P04", what, hint="New enum values must be committed before they can be used.")
        return key

    def write_text(value: Value, _typmod: int, settings: Settings) -> str:
        name = labels_of(type_, settings).names.get(value)
        if name is None and (name := labels_of(type_, settings, newest=True).names.get(value)) is None:
            raise SqlError("22P03", f"invalid internal value for enum {_type_name(type_, settings)}")
        return name

    def read_binary(payload: bytes, typmod: int) -> Value:
        return read_text(decoded(payload), typmod, session)

    def write_binary(value: Value, typmod: int) -> bytes:
        return write_text(value, typmod, session).encode()

    return Codec(read_text, write_text, read_binary, write_binary)
