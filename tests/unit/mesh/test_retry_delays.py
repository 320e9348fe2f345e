"""The shared exponential backoff."""

from mesh.backoff import Backoff, delay_s


def test_the_delay_doubles_up_to_its_limit_until_it_is_reset():
    backoff = Backoff(1, 5)
    assert [backoff.failed() for _ in range(5)] == [1, 2, 4, 5, 5]
    backoff.reset()
    assert backoff.failed() == 1
    backoff.skip_to_max()
    assert backoff.failed() == 5


def test_a_long_run_resets_the_delay():
    backoff = Backoff(1, 100, stable_s=60)
    assert [backoff.failed(ran_s) for ran_s in (0, 59, 0, 61, 0)] == [1, 2, 4, 1, 2]


def test_any_number_of_retries_gives_the_limit():
    assert delay_s(0.05, 10**6, 3600, factor=4) == 3600
