"""Generates fast converters between message dataclasses and the plain lists that msgpack reads and writes.

Every replica decodes every log entry, so this is a hot path. Each message class gets generated functions, much as
`dataclasses` generates `__init__`. Nested types are inlined, because a call costs more than converting most fields.
"""

from __future__ import annotations

import dataclasses
import types
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from functools import cache
from types import MemberDescriptorType
from typing import Any

from mesh.added_fields import added_defaults, field_levels, member_levels
from mesh.errors import ProtocolError
from mesh.levels import GATE, MINIMUM_LEVEL

Convert = Callable[[Any], Any]
Upgrade = Callable[[list[Any]], list[Any]]

PLAIN = (int, str, bytes, bool, float)
"""The types that msgpack serializes without conversion."""


@dataclass(slots=True)
class Kind:
    """A codec's registry entry for one message class: its wire name, version and converters."""

    cls: type
    kind: str
    version: int
    upgrades: Mapping[int, Upgrade]
    encode: Convert  # message to raw list; both converters are generated on first use
    decode: Convert  # raw list to message
    level: int = 0  # the feature level that added it


def build_encoder(cls: type, kinds: Mapping[type, Kind]) -> Convert:
    """Generate the encoder that takes a message of this class apart into `[kind, version, fields]`."""
    source = _EncoderSource(kinds)
    kind, version = source.bind(kinds[cls].kind), source.bind(kinds[cls].version)
    if kinds[cls].level > MINIMUM_LEVEL:
        source.line(f"{source.bind(GATE.require)}({kinds[cls].level})")
    source.line(f"return [{kind}, {version}, {source.fields(cls, 'record')}]")
    return source.function("record")


def _build_fields_encoder(cls: type, kinds: Mapping[type, Kind]) -> Convert:
    source = _EncoderSource(kinds)
    source.line(f"return {source.fields(cls, 'record')}")
    return source.function("record")


def build_decoder(cls: type, kinds: Mapping[type, Kind], fallback: Convert) -> Convert:
    """Generate the decoder that builds a message from `[kind, version, fields]`, or raises ProtocolError.

    Args:
        cls: The message class.
        kinds: The registry entries of this class and of the messages that may be nested in it.
        fallback: The fallback decoder, for another class or another version than the current one.
    """
    source = _DecoderSource(kinds, fallback)
    kind, version = source.bind(kinds[cls].kind), source.bind(kinds[cls].version)
    with source.catch_malformed(cls):
        source.line("[kind, version, fields] = raw")
        with source.block(f"if kind != {kind} or type(version) is not int or version != {version}:"):
            source.line(f"return {source.bind(fallback)}(raw)")
        source.line(f"return {source.record(cls, 'fields')}")
    return source.function("raw")


def _build_fields_decoder(cls: type, kinds: Mapping[type, Kind], fallback: Convert) -> Convert:
    source = _DecoderSource(kinds, fallback)
    with source.catch_malformed(cls):
        source.line(f"return {source.record(cls, 'raw')}")
    return source.function("raw")


class _Source:
    """Builds the Python source of one generated function that encodes or decodes a message class.

    Only field names and numbers are written into the source. Other values are passed in as generated global names.
    """

    def __init__(self, namespace: Mapping[str, Any]) -> None:
        self.namespace: dict[str, Any] = dict(namespace)
        self._lines: list[str] = []
        self._depth = 1
        self._variables = 0
        self.inlining: list[type] = []  # the dataclasses being inlined, outermost first

    def bind(self, value: Any) -> str:
        name = f"k{len(self.namespace)}"
        self.namespace[name] = value
        return name

    def variables(self, count: int) -> list[str]:
        self._variables += count
        return [f"v{self._variables - index}" for index in range(count)]

    def line(self, text: str) -> None:
        self._lines.append("    " * self._depth + text)

    @contextmanager
    def block(self, head: str) -> Iterator[None]:
        self.line(head)
        self._depth += 1
        yield
        self._depth -= 1

    def function(self, argument: str) -> Convert:
        exec("\n".join([f"def convert({argument}):", *self._lines]), self.namespace)  # noqa: S102
        function: Convert = self.namespace["convert"]
        return function

    @contextmanager
    def inline(self, cls: type) -> Iterator[list[tuple[str, Any]]]:
        """Yield a dataclass's field names and types, for a block that writes its encoding or decoding code.

        The class is marked as in progress meanwhile, so that a class that contains itself is not inlined forever.
        """
        self.inlining.append(cls)
        hints = typing.get_type_hints(cls)
        yield [(field.name, hints[field.name]) for field in dataclasses.fields(cls)]
        self.inlining.pop()


class _EncoderSource(_Source):
    """Generates a message encoder's source: expressions that convert each field to a value that msgpack can write."""

    def __init__(self, kinds: Mapping[type, Kind]) -> None:
        super().__init__({"kinds": kinds})
        self._kinds = kinds

    def fields(self, cls: type, record: str) -> str:
        with self.inline(cls) as fields:
            values = f"[{', '.join([self._value(hint, f'{record}.{name}') for name, hint in fields])}]"
        if defaults := _raw_defaults(cls, self._kinds):
            values = f"{self.bind(_without_defaults)}({values}, {self.bind(defaults)})"
        if max(levels := field_levels(cls), default=0) > MINIMUM_LEVEL:
            values = f"{self.bind(_gated_fields)}({values}, {self.bind(levels)})"
        return values

    def default(self, hint: Any, value: Any) -> Any:
        """Return a field's default as msgpack would read it back."""
        self.line(f"return {self._value(hint, 'value')}")
        return _as_lists(self.function("value")(value))

    def _value(self, hint: Any, value: str) -> str:
        hint, origin, arguments = _split_hint(hint)
        if origin is typing.Union:
            non_null = [argument for argument in arguments if argument is not types.NoneType]
            converted = (
                self._value(non_null[0], value) if len(non_null) == 1 else f"kinds[type({value})].encode({value})"
            )
            return value if converted == value else f"(None if {value} is None else {converted})"
        if origin is tuple and arguments[-1] is not Ellipsis:
            return f"[{', '.join([self._value(each, f'{value}[{index}]') for index, each in enumerate(arguments)])}]"
        if origin in (tuple, frozenset):
            [item] = self.variables(1)
            converted = self._value(arguments[0], item)
            items = value if converted == item else f"[{converted} for {item} in {value}]"
            return items if origin is tuple else f"sorted({items})"
        if issubclass(hint, Enum):
            raw = f"{value}._value_"  # `.value` would cost two calls
            if max((levels := member_levels(hint)).values(), default=0) > MINIMUM_LEVEL:
                return f"{self.bind(_gated_member)}({raw}, {self.bind(levels)})"
            return raw
        if hint in self.inlining:
            return f"{self.bind(_lazy_converter(lambda: _build_fields_encoder(hint, self._kinds)))}({value})"
        if _is_record(hint):
            return self.fields(hint, value)
        return f"float({value})" if hint is float else value


class _DecoderSource(_Source):
    """Generates a message decoder's source, which type-checks each value from msgpack and builds the dataclass."""

    def __init__(self, kinds: Mapping[type, Kind], fallback: Convert) -> None:
        super().__init__({"wrong_type": _wrong_type, "wrong_length": _wrong_length, "malformed": _malformed})
        self._kinds = kinds
        self._fallback = fallback

    @contextmanager
    def catch_malformed(self, cls: type) -> Iterator[None]:
        """Wrap the generated code so that a ValueError or TypeError is reported as a malformed message."""
        with self.block("try:"):
            yield
        with self.block("except (ValueError, TypeError) as error:"):
            self.line(f"raise malformed({self.bind(cls)}, error) from error")

    def record(self, cls: type, raw: str) -> str:
        with self.inline(cls) as fields:
            if defaults := _raw_defaults(cls, self._kinds):
                self.line(f"{raw} = {self.bind(_with_defaults)}({raw}, {len(fields)}, {self.bind(defaults)})")
            parts = self._unpack(len(fields), raw)
            values = [self._value(hint, part) for part, (_, hint) in zip(parts, fields, strict=True)]
        if not _only_assigns_slots(cls, [name for name, _ in fields]):
            return f"{self.bind(cls)}({', '.join(values)})"
        [result] = self.variables(1)
        self.line(f"{result} = {self.bind(_mutable_subclass(cls))}()")
        for value, (name, _) in zip(values, fields, strict=True):
            self.line(f"{result}.{name} = {value}")
        self.line(f"{result}.__class__ = {self.bind(cls)}")
        return result

    def _unpack(self, count: int, raw: str) -> list[str]:
        self.line(f"if type({raw}) is not list or len({raw}) != {count}: raise wrong_length({count})")
        parts = self.variables(count)
        self.line(f"[{', '.join(parts)}] = {raw}")
        return parts

    def _value(self, hint: Any, raw: str) -> str:
        hint, origin, arguments = _split_hint(hint)
        if origin is typing.Union:
            return self._union(arguments, raw)
        if origin is tuple and arguments[-1] is not Ellipsis:
            parts = self._unpack(len(arguments), raw)
            return f"({', '.join([self._value(each, part) for each, part in zip(arguments, parts, strict=True)])},)"
        if origin in (tuple, frozenset):
            return f"{origin.__name__}({self._sequence(arguments[0], raw)})"
        if issubclass(hint, Enum):
            [member] = self.variables(1)
            members = {member.value: member for member in hint}  # four times as fast as calling the class
            self.line(f"{member} = {self.bind(members)}.get({raw})")
            self.line(f"if {member} is None: raise malformed({self.bind(hint)}, repr({raw}))")
            return member
        if hint in self.inlining:
            return (
                f"{self.bind(_lazy_converter(lambda: _build_fields_decoder(hint, self._kinds, self._fallback)))}({raw})"
            )
        if _is_record(hint):
            return self.record(hint, raw)
        self.line(f"if type({raw}) is not {hint.__name__}: raise wrong_type({hint.__name__}, {raw})")
        return raw

    def _sequence(self, hint: Any, raw: str) -> str:
        self.line(f"if type({raw}) is not list: raise wrong_type(list, {raw})")
        is_plain = _split_hint(hint)[0] in PLAIN
        items, item = self.variables(2)
        if not is_plain:
            self.line(f"{items} = []")
        with self.block(f"for {item} in {raw}:"):
            value = self._value(hint, item)
            if not is_plain:
                self.line(f"{items}.append({value})")
        return raw if is_plain else items

    def _union(self, arguments: Sequence[Any], raw: str) -> str:
        non_null = [argument for argument in arguments if argument is not types.NoneType]
        if len(non_null) == len(arguments):
            return self._nested(non_null, raw)
        [result] = self.variables(1)
        with self.block(f"if {raw} is None:"):
            self.line(f"{result} = None")
        with self.block("else:"):
            value = self._value(non_null[0], raw) if len(non_null) == 1 else self._nested(non_null, raw)
            self.line(f"{result} = {value}")
        return result

    def _nested(self, classes: Sequence[type], raw: str) -> str:
        """Generate code that decodes a nested message of one of these classes, dispatching directly on its kind."""

        def fallback(raw: Any) -> Any:
            for entry in self._kinds.values():  # check before decoding, or messages could nest without limit
                if entry.kind == raw[0] and entry.cls not in classes:
                    raise ProtocolError(f"unexpected {entry.cls.__name__} message")
            return self._fallback(raw)

        by_kind = {self._kinds[cls].kind: self._kinds[cls] for cls in classes if cls in self._kinds}
        kind, found, result = self.variables(3)
        self.line(f"[{kind}, _, _] = {raw}")
        self.line(f"{found} = {self.bind(by_kind)}.get({kind})")
        self.line(f"{result} = {self.bind(fallback)}({raw}) if {found} is None else {found}.decode({raw})")
        return result


def _split_hint(hint: Any) -> tuple[Any, Any, tuple[Any, ...]]:
    """Return a type hint without `NewType` wrappers, its origin and its arguments. Reject unserializable types."""
    while isinstance(hint, typing.NewType):
        hint = hint.__supertype__
    origin = typing.get_origin(hint)
    if origin is types.UnionType:
        origin = typing.Union
    is_type = hint in PLAIN or (isinstance(hint, type) and (issubclass(hint, Enum) or _is_record(hint)))
    if origin not in (typing.Union, tuple, frozenset) and not is_type:
        raise AssertionError(f"no wire form for {hint!r}")
    return hint, origin, typing.get_args(hint)


def _raw_defaults(cls: type, kinds: Mapping[type, Kind]) -> list[Any]:
    """Return the encoded defaults of a dataclass's added fields."""
    if not (defaults := added_defaults(cls)):
        return []
    hints, fields = typing.get_type_hints(cls), dataclasses.fields(cls)[-len(defaults) :]
    return [
        None if default is None else _EncoderSource(kinds).default(hints[field.name], default)
        for field, default in zip(fields, defaults, strict=True)
    ]


def _as_lists(value: Any) -> Any:
    return [_as_lists(item) for item in value] if isinstance(value, list | tuple) else value


def _without_defaults(fields: list[Any], defaults: list[Any]) -> list[Any]:
    """Remove the trailing added fields that have their defaults."""
    for default in reversed(defaults):
        if fields[-1] != default and (type(default) is not list or _as_lists(fields[-1]) != default):
            break
        fields.pop()
    return fields


def _gated_fields(fields: list[Any], levels: list[int]) -> list[Any]:
    """Return a record's fields if the mesh has reached the level of the last one, which is the newest."""
    if fields and levels[len(fields) - 1] > MINIMUM_LEVEL:
        GATE.require(levels[len(fields) - 1])
    return fields


def _gated_member(value: Any, levels: Mapping[Any, int]) -> Any:
    """Return the value of an enumeration's member if the mesh has reached its level."""
    if levels.get(value, 0) > MINIMUM_LEVEL:
        GATE.require(levels[value])
    return value


def _with_defaults(fields: Any, count: int, defaults: list[Any]) -> Any:
    """Append the added fields that are missing. The caller rejects anything that still has another length."""
    missing = count - len(fields) if type(fields) is list else 0
    return [*fields, *defaults[-missing:]] if 0 < missing <= len(defaults) else fields


def _is_record(cls: type) -> bool:
    return dataclasses.is_dataclass(cls)


def _lazy_converter(make: Callable[[], Convert]) -> Convert:
    """Return an encoder or decoder that is generated on its first call.

    Recursive dataclasses need this, because inlining their fields would never end.
    """
    cached: list[Convert] = []

    def convert(value: Any) -> Any:
        if not cached:
            cached.append(make())
        return cached[0](value)

    return convert


@cache
def _mutable_subclass(cls: type) -> type:
    """Return a mutable subclass of a frozen dataclass, with which the decoder builds messages faster.

    The decoder fills in an empty instance and then sets its `__class__` to the frozen class. That takes half as long as
    the normal constructor.
    """
    plain = {name: getattr(object, name) for name in ("__init__", "__setattr__", "__delattr__")}
    return type(cls.__name__, (cls,), {"__slots__": (), **plain})


def _only_assigns_slots(cls: type, names: Sequence[str]) -> bool:
    """Return whether the class's `__init__` only assigns slots, so that the decoder may bypass it."""
    slots = [getattr(cls, name, None) for name in names]
    return not hasattr(cls, "__post_init__") and all(isinstance(slot, MemberDescriptorType) for slot in slots)


def _wrong_type(hint: type, raw: Any) -> ProtocolError:
    """Build the error for a value of the wrong type."""
    return ProtocolError(f"expected {hint.__name__} and got {type(raw).__name__}")


def _wrong_length(count: int) -> ProtocolError:
    return ProtocolError(f"expected a list of {count} items")


def _malformed(cls: type, why: object) -> ProtocolError:
    return ProtocolError(f"malformed {cls.__name__}", why=str(why))
