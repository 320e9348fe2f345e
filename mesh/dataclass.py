"""A replacement for the standard `dataclass` that is cheaper for frozen classes with slots.

The daemon has four hundred such classes. The standard library generates six methods for each, which costs half of the
startup time and 4 MB of memory. Here only `__init__` is generated, and the code of the other methods is shared. That
`__init__` writes the slots directly, so it is also twice as fast.

All functions of `dataclasses` work on these classes, but neither kind can inherit from a frozen class of the other.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Sequence
from dataclasses import MISSING, Field, FrozenInstanceError
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NoReturn

FROZEN = {"frozen": True, "slots": True}

_is_lazy = False


def enable_lazy_methods() -> None:
    """Make all frozen dataclasses defined after this call generate their methods lazily, on first use.

    This saves memory, because an idle daemon never calls most of them. The process that runs SQL must not use this,
    because generating a method would use up the running statement's time slice.
    """
    global _is_lazy
    _is_lazy = True


def frozen[T](cls: type[T]) -> type[T]:
    """Build the equivalent of `dataclass(frozen=True, slots=True)(cls)` at a lower cost."""
    text = cls.__doc__
    cls.__doc__ = text or "a placeholder, so that `dataclasses` does not compute a signature for it"
    slotted: type[T] = dataclasses.dataclass(init=False, repr=False, eq=False, slots=True)(cls)
    slotted.__doc__ = text
    generate = _LazyMethod if _is_lazy else _generate_method
    functions = _SHARED | {name: generate(slotted, name) for name in ("__init__", "__eq__", "__hash__")}
    for name, function in functions.items():
        if name not in vars(cls):
            setattr(slotted, name, function)
    return slotted


class _LazyMethod:
    """A descriptor that generates a dataclass method on first access and replaces itself with that method."""

    __slots__ = ("_cls", "_name")

    def __init__(self, cls: type, name: str) -> None:
        self._cls, self._name = cls, name

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        function = _generate_method(self._cls, self._name)
        setattr(self._cls, self._name, function)
        return function.__get__(instance, owner)


def _generate_method(cls: type, name: str) -> Callable[..., Any]:
    fields = dataclasses.fields(cls)
    if name == "__init__":
        return _init(cls, fields)
    return _comparison([field.name for field in fields if field.compare])[name]


def _init(cls: type, fields: Sequence[Field[Any]]) -> Callable[..., None]:
    """Generate an `__init__` that has the standard dataclass signature and writes the slots directly."""
    namespace: dict[str, Any] = {"MISSING": MISSING}
    parameters, keywords, lines = ["self"], list[str](), []
    for index, field in enumerate(fields):
        value, default = field.name, ""
        if field.default_factory is not MISSING:
            namespace[f"make{index}"], default = field.default_factory, "=MISSING"
            value = f"make{index}() if {value} is MISSING else {value}" if field.init else f"make{index}()"
        elif field.default is not MISSING:
            namespace[f"default{index}"], default = field.default, f"=default{index}"
            value = value if field.init else f"default{index}"
        elif not field.init:
            continue  # `__post_init__` sets it
        if field.init:
            (keywords if field.kw_only else parameters).append(field.name + default)
        namespace[f"set{index}"] = getattr(cls, field.name).__set__
        lines.append(f"    set{index}(self, {value})")
    if keywords:
        parameters += ["*", *keywords]
    if hasattr(cls, "__post_init__"):
        lines.append("    self.__post_init__()")
    exec("\n".join([f"def __init__({', '.join(parameters)}):", *(lines or ["    pass"])]), namespace)  # noqa: S102
    init: Callable[..., None] = namespace["__init__"]
    init.__qualname__ = f"{cls.__qualname__}.__init__"  # shown in the error for a missing argument
    return init


def _comparison(names: Sequence[str]) -> dict[str, Callable[..., Any]]:
    values: Callable[[Any], Any] = attrgetter(*names) if names else lambda record: ()

    def equal(self: object, other: object) -> bool:
        return values(self) == values(other) if other.__class__ is self.__class__ else NotImplemented

    def hashed(self: object) -> int:
        return hash(values(self))

    return {"__eq__": equal, "__hash__": hashed}


def _repr(self: Any) -> str:
    shown = [f"{field.name}={getattr(self, field.name)!r}" for field in dataclasses.fields(self) if field.repr]
    return f"{self.__class__.__qualname__}({', '.join(shown)})"


def _raise_frozen(self: object, name: str, value: object = None) -> NoReturn:
    raise FrozenInstanceError(f"{name!r} cannot be changed: a {type(self).__name__} is frozen")


def _state(self: Any) -> list[Any]:
    """Return the field values, as `__getstate__` for `pickle` and `copy`."""
    return [getattr(self, field.name) for field in dataclasses.fields(self)]


def _restore(self: Any, state: list[Any]) -> None:
    for field, value in zip(dataclasses.fields(self), state, strict=True):
        object.__setattr__(self, field.name, value)


_SHARED = {
    "__repr__": _repr,
    "__setattr__": _raise_frozen,
    "__delattr__": _raise_frozen,
    "__getstate__": _state,
    "__setstate__": _restore,
}


if TYPE_CHECKING:
    from dataclasses import dataclass as dataclass
else:

    def dataclass(cls=None, /, **options):
        """Apply `frozen` to a frozen class with slots, and the standard `dataclass` to any other."""
        make = frozen if options == FROZEN else dataclasses.dataclass(**options)
        return make if cls is None else make(cls)
