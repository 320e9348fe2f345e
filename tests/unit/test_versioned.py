"""The codec: what goes in comes out, and nothing else gets in."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, is_dataclass
from enum import Enum
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_origin, get_type_hints

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.errors import ProtocolError, UpgradeNeeded
from mesh.link.methods import Method
from mesh.versioned import DEPTH_MAX, Codec, Limits
from tests.tools.declared import methods
from tests.unit.test_house import PACKAGES

CODEC = Codec(Limits(total_bytes_max=4096, text_bytes_max=100, bytes_max=1000, items_max=50))


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True, slots=True)
class Part:
    size: int
    colour: Colour


@CODEC.message("test.leaf")
@dataclass(frozen=True, slots=True)
class Leaf:
    text: str


@CODEC.message("test.load")
@dataclass(frozen=True, slots=True)
class Load:
    name: str
    content: bytes
    more: bytes
    count: int


@CODEC.message("test.stem", version=2, upgrades={1: lambda fields: [*fields, None]})
@dataclass(frozen=True, slots=True)
class Stem:
    parts: tuple[Part, ...]
    pair: tuple[str, bytes]
    members: frozenset[str]
    child: Leaf | Stem | None
    added: int | None


def stem(child: Leaf | Stem | None = None) -> Stem:
    return Stem((Part(1, Colour.RED),), ("a", b"b"), frozenset({"y", "x"}), child, 7)


@given(st.text(max_size=20), st.integers(-(2**63), 2**63 - 1))
def test_what_is_encoded_decodes_to_an_equal_value(text: str, size: int) -> None:
    whole = Stem((Part(size, Colour.BLUE),), (text, b""), frozenset({text}), Leaf(text), None)
    assert CODEC.decode(CODEC.encode(whole), Stem) == whole


def test_equal_values_have_equal_bytes() -> None:
    assert CODEC.encode(stem(stem(Leaf("z")))) == CODEC.encode(stem(stem(Leaf("z"))))


def test_an_older_version_is_upgraded_and_a_newer_one_refused() -> None:
    old = msgpack.packb(["test.stem", 1, [[], ["a", b"b"], [], None]])
    assert CODEC.decode(old, Stem).added is None
    newer = msgpack.packb(["test.stem", 3, []])
    with pytest.raises(UpgradeNeeded):
        CODEC.decode(newer)


def test_an_unknown_kind_asks_for_an_upgrade() -> None:
    with pytest.raises(UpgradeNeeded):
        CODEC.decode(msgpack.packb(["test.flower", 1, []]))


@pytest.mark.parametrize(
    "raw",
    [
        ["test.leaf", 1, [7]],
        ["test.leaf", 1, []],
        ["test.leaf", 1, ["a", "b"]],
        ["test.leaf", True, ["a"]],
        ["test.leaf", 1, "a"],
        ["test.stem", 2, [[[True, "red"]], ["a", b"b"], [], None, None]],
        ["test.stem", 2, [[[1, "green"]], ["a", b"b"], [], None, None]],
        ["test.stem", 2, [[], ["a"], [], None, None]],
        ["test.stem", 2, [[], ["a", b"b"], [], ["test.stem", 2, 3], None]],
        [],
        None,
        {"a": 1},
        ["test.leaf", 1, ["x" * 101]],
        ["test.leaf", 1, [["x"] * 51]],
    ],
)
def test_fields_of_a_wrong_shape_are_refused(raw: object) -> None:
    with pytest.raises(ProtocolError):
        CODEC.decode(msgpack.packb(raw))


@given(st.binary(max_size=200))
def test_no_bytes_make_the_decoder_do_anything_but_refuse(payload: bytes) -> None:
    with contextlib.suppress(ProtocolError, UpgradeNeeded):
        CODEC.decode(payload)


@pytest.mark.parametrize(
    "payload",
    [bytes(5000), b"\x91" * 4000, *map(msgpack.packb, ("x" * 101, bytes(1001), [0] * 51))],
    ids=["size", "depth", "text", "bytes", "items"],
)
def test_what_is_beyond_a_bound_is_refused_by_its_name(payload: bytes) -> None:
    with pytest.raises(ProtocolError) as caught:
        CODEC.decode(payload)
    assert caught.value.stable_code == "limit.decoder"


@pytest.mark.parametrize(
    "method", [each for each in methods().values() if each.allow_untrusted], ids=lambda each: each.name
)
def test_a_node_that_is_not_trusted_cannot_answer_with_a_million_lists(method: Method[Any, Any]) -> None:
    limits = method.codec.limits
    lists = [[[]] * limits.items_max] * 200
    with pytest.raises(ProtocolError) as caught:
        method.codec.decode(msgpack.packb(lists))
    assert caught.value.stable_code == "limit.decoder"


@pytest.mark.parametrize("empty", [b"\x80", b"\xc7\x00\x01"], ids=["map", "extension"])
def test_not_even_an_empty_map_or_extension_is_made(empty: bytes) -> None:
    with pytest.raises(ProtocolError) as caught:
        CODEC.decode(b"\x91" + empty)
    assert "a map or an extension" in caught.value.why


def depth_of(hint: Any, within: tuple[type, ...] = ()) -> int:
    """Lists within lists that a value of this type may come to, as if each record were a message of its own."""
    if isinstance(hint, type) and is_dataclass(hint):
        assert hint not in within, f"{hint} holds its own kind"
        return 2 + max((depth_of(each, (*within, hint)) for each in get_type_hints(hint).values()), default=0)
    parts = [depth_of(each, within) for each in get_args(hint)]
    return max(parts, default=0) + (get_origin(hint) in (tuple, frozenset))


def test_no_message_of_the_program_goes_deeper_than_allowed() -> None:
    root = Path(__file__).resolve().parents[2]
    paths = [path for package in PACKAGES for path in (root / package).rglob("*.py") if ".message(" in path.read_text()]
    modules = [import_module(".".join(path.relative_to(root).with_suffix("").parts)) for path in paths]
    codecs = {value for module in modules for value in vars(module).values() if isinstance(value, Codec)}
    depths = [depth_of(cls) for codec in codecs for cls in codec.classes()]
    assert len(depths) > 100 and max(depths) <= DEPTH_MAX


def test_a_message_that_may_not_stand_there_is_not_even_made() -> None:
    with pytest.raises(ProtocolError, match="unexpected Load message"):
        CODEC.decode(msgpack.packb(["test.stem", 2, [[], ["a", b"b"], [], ["test.load", 1, "no fields"], None]]))


def test_deep_nesting_is_refused_not_overflowed() -> None:
    with pytest.raises(ProtocolError):
        CODEC.decode(b"\x91" * 4000)


def test_messages_within_messages_are_refused_not_overflowed() -> None:
    codec = Codec()
    codec.message("test.stem", version=2, upgrades={1: lambda fields: [*fields, None]})(Stem)
    before_child = msgpack.packb(["test.stem", 1, [[], ["a", b"b"], [], None]])[:-1]
    with pytest.raises(ProtocolError, match="too deeply"):
        codec.decode(before_child * 500 + b"\xc0")


@pytest.mark.parametrize("fields", [[], [None], ["x"]])
def test_fields_that_an_upgrade_cannot_use_are_the_senders_fault(fields: list[Any]) -> None:
    codec = Codec()
    codec.message("test.leaf", version=2, upgrades={1: lambda old: [str(int(old[0]))]})(Leaf)
    with pytest.raises(ProtocolError, match=r"\(version 1\)"):
        codec.decode(msgpack.packb(["test.leaf", 1, fields]))


def test_threads_that_are_the_first_to_write_a_kind_do_not_trip_over_each_other(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The first use makes the conversion; another thread came in the middle of that once, and never came out again."""
    codec, inside, other_came = Codec(), threading.Event(), threading.Event()
    codec.message("test.leaf")(Leaf)
    make = Codec._build_encoder

    def slow(self: Codec, cls: type) -> Callable[[Any], Any]:
        inside.set()
        other_came.wait(0.2)  # as long as the other one may wait for this to end, too
        return make(self, cls)

    monkeypatch.setattr(Codec, "_build_encoder", slow)
    with ThreadPoolExecutor(2) as threads:
        first = threads.submit(codec.encode, Leaf("first"))
        assert inside.wait(10)
        second = threads.submit(codec.encode, Leaf("second"))
        second.add_done_callback(lambda _: other_came.set())
        assert [codec.decode(each.result(10)) for each in (first, second)] == [Leaf("first"), Leaf("second")]


@pytest.mark.parametrize("size", [0, 1000, 2**16 - 1, 2**16, 2**20])
def test_what_is_written_in_parts_is_the_same_without_a_copy(size: int) -> None:
    load = Load("x", bytes(size), bytes(2 * size), 7)
    parts = CODEC.encode_parts(load)
    assert b"".join(parts) == CODEC.encode(load)
    assert any(part is load.content for part in parts) is (size >= 2**16)
