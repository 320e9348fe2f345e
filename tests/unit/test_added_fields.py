"""Trailing fields that a feature level adds: older data opens, and older nodes can read what does not use them."""

from __future__ import annotations

from dataclasses import field
from enum import Enum

import msgpack
import pytest

from mesh.added_fields import added, added_members, at_level, level_of
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UpgradeNeeded
from mesh.levels import GATE, MINIMUM_LEVEL
from mesh.versioned import Codec

OLD, NEW = Codec(), Codec()


class Mode(Enum):
    ON = "on"
    OFF = "off"


@dataclass(frozen=True, slots=True)
class OldPart:
    size: int


@OLD.message("test.box")
@dataclass(frozen=True, slots=True)
class OldBox:
    name: str
    parts: tuple[OldPart, ...]


@dataclass(frozen=True, slots=True)
class Part:
    size: int
    mode: Mode = added(30, Mode.ON)


@dataclass(frozen=True, slots=True)
class Label:
    words: tuple[str, ...] = ("a",)
    note: str = field(default="", compare=False)


@NEW.message("test.box", version=2, upgrades={1: lambda fields: [*fields, False]})
@dataclass(frozen=True, slots=True)
class Box:
    name: str
    parts: tuple[Part, ...]
    is_open: bool = False
    weight: float = added(30, 0)
    label: Label = added(30, Label())
    spare: Part | None = added(31, None)


PLAIN = Box("b", (Part(1),))
USES = [
    (Box("b", (Part(1), Part(2, Mode.OFF))), 30),
    (Box("b", (), weight=1.5), 30),
    (Box("b", (), label=Label(())), 30),
    (Box("b", (), label=Label(note="ignored by ==")), 30),
    (Box("b", (), spare=Part(3)), 31),
]


def test_defaults_are_left_out_so_that_an_older_node_reads_the_message():
    assert NEW.encode_oldest(PLAIN) == OLD.encode(OldBox("b", (OldPart(1),)))
    assert msgpack.unpackb(NEW.encode(PLAIN)) == ["test.box", 2, ["b", [[1]], False]]
    assert b"".join(NEW.encode_parts(PLAIN)) == NEW.encode(PLAIN)
    assert level_of(PLAIN) == 0


def test_missing_fields_get_their_defaults():
    assert repr(NEW.decode(OLD.encode(OldBox("b", (OldPart(1),))))) == repr(Box("b", (Part(1),), weight=0.0))


@pytest.mark.parametrize(("box", "level"), USES)
def test_a_used_field_is_kept_and_needs_its_level(box, level):
    for encoded in (NEW.encode(box), NEW.encode_oldest(box)):
        assert NEW.decode(encoded) == box and NEW.decode(encoded).label.note == box.label.note
    assert level_of(box) == level
    assert at_level(box, level) is box
    assert OLD.decode(NEW.encode_oldest(at_level(box, 29))).name == "b"


def test_a_level_keeps_the_fields_that_it_has():
    box = Box("b", (Part(1, Mode.OFF),), weight=2.0, spare=Part(3))
    assert at_level(box, 30) == Box("b", (Part(1, Mode.OFF),), weight=2.0)


@pytest.mark.parametrize(
    "fields",
    [
        ["b", []],
        ["b", [[]], False],
        ["b", [], False, "heavy"],
        ["b", [], False, 0.0, [[], ""], None, 1],
        ["b", [7], False],
    ],
)
def test_other_fields_must_be_present_and_added_ones_are_checked(fields):
    with pytest.raises(ProtocolError):
        NEW.decode(msgpack.packb(["test.box", 2, fields]))


def test_an_added_field_must_come_last():
    codec = Codec()

    @codec.message("test.wrong")
    @dataclass(frozen=True, slots=True)
    class Wrong:
        new: int = added(30, 0)
        old: int = 0

    with pytest.raises(AssertionError, match="must come last"):
        codec.encode(Wrong())


NEXT, GATED = MINIMUM_LEVEL + 1, Codec()


@added_members(NEXT, "BLUE")
class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True, slots=True)
class Paint:
    colour: Colour
    coats: int = added(MINIMUM_LEVEL, 1)
    gloss: bool = added(NEXT, False)


@GATED.message("test.brush", level=NEXT)
@dataclass(frozen=True, slots=True)
class Brush:
    pass


@GATED.message("test.roller")
@dataclass(frozen=True, slots=True)
class Roller:
    pass


@GATED.message("test.wall")
@dataclass(frozen=True, slots=True)
class Wall:
    paints: tuple[Paint, ...] = ()
    tool: Roller | Brush | None = None


@pytest.mark.parametrize("encode", [GATED.encode, GATED.encode_oldest, lambda new: b"".join(GATED.encode_parts(new))])
@pytest.mark.parametrize(
    "new", [Brush(), Wall(tool=Brush()), Wall((Paint(Colour.BLUE),)), Wall((Paint(Colour.RED, gloss=True),))]
)
def test_a_new_kind_member_or_field_is_refused_until_the_mesh_reaches_its_level(monkeypatch, encode, new):
    old = Wall((Paint(Colour.RED, coats=2),), Roller())
    monkeypatch.setattr(GATE, "_read_level", lambda: MINIMUM_LEVEL)
    assert GATED.decode(encode(old)) == old
    with pytest.raises(UpgradeNeeded, match=f"needs feature level {NEXT}, and the mesh is at {MINIMUM_LEVEL}"):
        encode(new)
    GATE.follow(lambda: NEXT)
    assert GATED.decode(encode(new)) == new
