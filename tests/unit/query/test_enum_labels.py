"""The keys that rows store for enum labels."""

from __future__ import annotations

from itertools import count

from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.values.enum_labels import new_labels, with_label
from query.values.keys import key_of


@given(st.integers(0, 3), st.lists(st.sampled_from([0, 1, 2, -2, -1]), max_size=150))
def test_keys_never_change_and_sort_as_the_labels_do(first: int, places: list[int]) -> None:
    numbers = count(1)
    labels = new_labels(map(str, range(first)), numbers.__next__)
    for place in places:
        before = {label.oid: label.key for label in labels}
        labels = with_label(labels, place % (len(labels) + 1), "new", next(numbers))
        assert before.items() < {label.oid: label.key for label in labels}.items()
    keys = [label.key for label in labels]
    for ordered in (keys, list(map(key_of(types.ENUMS), keys)), [label.order for label in labels]):
        assert ordered == sorted(set(ordered))


def test_the_oid_of_an_enum_tells_its_array_type_and_back() -> None:
    enum = types.ENUMS + 20_000
    array = types.ARRAY_OF[enum]
    assert (types.ELEMENT_OF[array], types.enum_of(array), types.enum_of(enum)) == (enum, enum, enum)
    assert enum not in types.ELEMENT_OF and array not in types.ARRAY_OF and not types.is_enum(array)
    assert types.ELEMENT_OF.get(enum) is None and not types.enum_of(2**31 + 20_000)
