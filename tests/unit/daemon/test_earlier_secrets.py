"""The record of the values that earlier releases ran with."""

from daemon.secrets.earlier_values import (
    BYTES_MAX,
    after_start,
    decode_history,
    differences,
    encode_history,
    only_for,
    with_replaced,
)

ONE, TWO = (1, 100), (2, 200)


def test_each_release_keeps_the_first_value_that_was_replaced_after_it() -> None:
    history = with_replaced([], {"KEY": "first", "NEW": None}, [ONE], 150)
    history = decode_history(encode_history(with_replaced(history, {"KEY": "second"}, [ONE, TWO], 250)))
    now = {"KEY": "third", "NEW": "x"}
    assert differences(history, ONE, now) == {"KEY": "first", "NEW": None}
    assert differences(history, TWO, now) == {"KEY": "second"}
    assert differences(history, TWO, {"KEY": "second"}) == {}
    assert [each.value for each in only_for(history, [TWO])] == ["second"]


def test_a_release_that_started_again_has_run_with_the_newer_value() -> None:
    history = with_replaced([], {"KEY": "first"}, [ONE, TWO], 250)
    assert after_start(history, TWO, 240) == history
    restarted = after_start(history, TWO, 260)
    assert (differences(restarted, ONE, {}), differences(restarted, TWO, {})) == ({"KEY": "first"}, {})


def test_a_full_record_drops_its_oldest_values() -> None:
    encoded = encode_history(with_replaced([], dict.fromkeys("ABC", "x" * 25_000), [ONE], 150))
    assert len(encoded) <= BYTES_MAX
    assert [each.name for each in decode_history(encoded)] == ["B", "C"]
