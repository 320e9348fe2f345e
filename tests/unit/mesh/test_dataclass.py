"""The project's own `dataclass` makes what the library's does."""

from __future__ import annotations

import copy
import dataclasses
import gc
import inspect
import pickle
import subprocess
import sys
import weakref
from dataclasses import field

import pytest

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Ours:
    """A node."""

    name: str
    size: int = 7
    tags: list[str] = field(default_factory=list)
    note: str = field(default="", repr=False, kw_only=True)
    secret: str = field(default="", repr=False, compare=False)
    length: int = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "length", len(self.name))


@dataclasses.dataclass(frozen=True, slots=True)
class Theirs:
    """A node."""

    name: str
    size: int = 7
    tags: list[str] = field(default_factory=list)
    note: str = field(default="", repr=False, kw_only=True)
    secret: str = field(default="", repr=False, compare=False)
    length: int = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "length", len(self.name))


@dataclass(frozen=True, slots=True)
class Nothing:
    pass


@dataclass(frozen=True, slots=True)
class Sized(Nothing):
    size: int

    def __repr__(self) -> str:
        return f"{self.size} bytes"


BOTH = pytest.mark.parametrize("cls", [Ours, Theirs])


@BOTH
def test_it_is_made_shown_compared_and_copied_alike(cls: type[Ours]) -> None:
    one = cls("a", tags=["x"], secret="s")
    assert repr(one) == f"{cls.__name__}(name='a', size=7, tags=['x'], length=1)"
    assert one == cls(name="a", size=7, tags=["x"], secret="other")
    assert one != cls("a")
    assert one != Sized(7)
    assert dataclasses.replace(one, name="bc") == cls("bc", 7, ["x"])
    assert dataclasses.astuple(one) == ("a", 7, ["x"], "", "s", 1)
    assert (cls("a", 7, [], "s", note="n").secret, cls("a", note="n").note) == ("s", "n")
    for other in (pickle.loads(pickle.dumps(one)), copy.deepcopy(one)):  # noqa: S301
        assert (other, other.secret) == (one, "s")
    assert cls("a").tags is not cls("a").tags
    assert cls.__doc__ == "A node."
    match one:
        case cls(name, 7):
            assert name == "a"


@BOTH
def test_it_is_frozen_and_has_slots_alone(cls: type[Ours]) -> None:
    one = cls("a")
    with pytest.raises(dataclasses.FrozenInstanceError, match="name"):
        one.name = "b"  # type: ignore[misc]
    with pytest.raises(dataclasses.FrozenInstanceError, match="name"):
        del one.name
    assert not hasattr(one, "__dict__")
    with pytest.raises(TypeError, match=rf"{cls.__name__}\.__init__\(\) missing .* 'name'"):
        cls()  # type: ignore[call-arg]
    with pytest.raises(TypeError, match="unhashable"):
        hash(one)


def test_equal_ones_have_equal_hashes() -> None:
    assert len({Nothing(), Nothing(), Sized(1), Sized(1), Sized(2)}) == 3
    assert Nothing() != Sized(0)


def test_what_a_class_brings_itself_stays() -> None:
    assert repr(Sized(5)) == "5 bytes"
    assert Nothing.__doc__ is None


def test_any_other_is_the_librarys() -> None:
    @dataclass(slots=True)
    class Open:
        size: int

    one = Open(1)
    one.size = 2
    assert repr(one).endswith("Open(size=2)")


def test_the_class_that_it_was_made_of_is_not_kept() -> None:
    class Plain:
        size: int

    made, first = dataclass(frozen=True, slots=True)(Plain), weakref.ref(Plain)
    del Plain
    gc.collect()
    assert made.__name__ == "Plain"
    assert first() is None


def test_functions_are_written_at_their_first_use_be_it_by_an_heir(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesh.dataclass._is_lazy", True)

    @dataclass(frozen=True, slots=True)
    class Late:
        size: int

    class Heir(Late):
        pass

    def written() -> list[str]:
        return [name for name in ("__init__", "__eq__", "__hash__") if inspect.isfunction(vars(Late)[name])]

    assert written() == []
    assert Heir(1).size == 1
    assert written() == ["__init__"]
    assert len({Heir(1), Heir(1), Late(1)}) == 2
    assert written() == ["__init__", "__eq__", "__hash__"]


def test_a_daemon_has_them_written_so() -> None:
    code = (
        "import atexit, runpy, mesh.dataclass\n"
        "atexit.register(lambda: print(mesh.dataclass._is_lazy))\n"
        "runpy.run_module('daemon', run_name='__main__')"
    )
    done = subprocess.run([sys.executable, "-c", code, "--nonsense"], capture_output=True, text=True, timeout=60)
    assert done.stdout.split()[-1] == "True", done
