"""Messages are made of what was read, and taken apart again, whatever is nested in them."""

from __future__ import annotations

import dataclasses
from enum import Enum
from typing import Any, NewType

import pytest

from mesh.dataclass import dataclass
from mesh.errors import ProtocolError
from mesh.versioned import Codec

CODEC = Codec()
Name = NewType("Name", str)


class Side(Enum):
    LEFT = 1


@dataclass(frozen=True, slots=True)
class Branch:
    """It holds its own kind, and is no message."""

    name: Name
    side: Side
    twigs: tuple[Branch, ...] = ()
    best: Branch | None = None


@dataclasses.dataclass(frozen=True)
class Checked:
    """It has no slots, and refuses some values."""

    size: int

    def __post_init__(self) -> None:
        if self.size < 0:
            raise ValueError("less than nothing")


@CODEC.message("test.seed")
@dataclass(frozen=True, slots=True)
class Seed:
    weight: float


@CODEC.message("test.root")
@dataclass(frozen=True, slots=True)
class Root:
    weight: float


@CODEC.message("test.tree", version=2, upgrades={1: lambda fields: [*fields, None]})
@dataclass(frozen=True, slots=True)
class Tree:
    branch: Branch
    pairs: tuple[tuple[int, Checked], ...]
    sides: frozenset[Side]
    part: Seed | Tree
    other: Seed | Tree | None


BRANCH = Branch(Name("a"), Side.LEFT, (Branch(Name("b"), Side.LEFT),), Branch(Name("c"), Side.LEFT))
TREE = Tree(BRANCH, ((1, Checked(2)),), frozenset({Side.LEFT}), Seed(0.5), None)
TWIG = ["b", 1, [], None]
FIELDS = [["a", 1, [TWIG], ["c", 1, [], None]], [[1, [2]]], [1], ["test.seed", 1, [0.5]], None]


def test_a_message_is_taken_apart_and_made_again_with_all_that_is_nested_in_it() -> None:
    whole = dataclasses.replace(TREE, other=TREE)
    assert CODEC.decode(CODEC.encode(whole)) == whole
    assert CODEC._by_class[Tree].encode(TREE) == ["test.tree", 2, FIELDS]
    assert CODEC._by_class[Tree].decode(["test.tree", 2, FIELDS]) == TREE


def test_a_nested_message_of_an_older_version_is_upgraded() -> None:
    old = ["test.tree", 1, FIELDS[:-1]]
    assert CODEC._by_class[Tree].decode(["test.tree", 2, [*FIELDS[:-1], old]]).other == TREE


@pytest.mark.parametrize(
    ("place", "wrong", "why"),
    [
        (0, TWIG[:-1], "a list of 4"),
        (0, "abcd", "a list of 4"),
        (0, [7, *TWIG[1:]], "expected str and got int"),
        (0, ["b", 2, [], None], "malformed Side"),
        (0, ["b", [], [], None], "malformed Tree"),
        (0, ["b", 1, [["b", 1, 7, None]], None], "expected list and got int"),
        (1, [[1, [-1]]], "less than nothing"),
        (1, [[1]], "a list of 2"),
        (2, 1, "expected list and got int"),
        (3, None, "malformed Tree"),
        (3, ["test.seed", True, [0.5]], "malformed message"),
        (3, ["test.seed", 1, [1]], "expected float and got int"),
        (3, ["test.root", 1, [0.5]], "unexpected Root message"),
        (3, "abc", "malformed message"),
        (4, ["test.seed", 1], "malformed Tree"),
    ],
)
def test_what_is_damaged_is_refused_however_deep_it_lies(place: int, wrong: Any, why: str) -> None:
    raw = [*FIELDS[:place], wrong, *FIELDS[place + 1 :]]
    with pytest.raises(ProtocolError, match=why):
        CODEC._by_class[Tree].decode(["test.tree", 2, raw])
