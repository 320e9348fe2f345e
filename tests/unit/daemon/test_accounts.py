"""The throttle and the queue of password checks, links, and one-time codes."""

import base64
from contextlib import suppress

import pytest
import trio

from daemon.accounts import gate, guesses, totp
from daemon.accounts.gate import Gate
from daemon.accounts.guesses import Guesses
from daemon.accounts.record import LINK_LIFE_MS, Account, checked_name
from mesh.errors import ExhaustedError, UsageError


def test_a_guesser_gets_few_tries_in_a_day() -> None:
    counts, tries = Guesses(), 0
    for now in range(0, 24 * 3600, 5):
        try:
            counts.check("guesser", "ada", now, proven=False)
        except ExhaustedError:
            continue
        counts.failed("guesser", "ada", now)
        tries += 1
    assert 96 <= tries <= 110


def test_guessers_at_many_addresses_get_one_try_each_and_do_not_block_the_user() -> None:
    counts = Guesses()
    for number in range(guesses.SUSPECT_AFTER):
        counts.failed(f"address-{number}", "ada", 0)
    with pytest.raises(ExhaustedError, match="840 seconds"):
        counts.check("address-0", "ada", 60, proven=False)
    counts.check("home", "ada", 60, proven=False)
    counts.failed("phone", "ada", 60)
    counts.check("phone", "ada", 61, proven=True)


def test_wrong_codes_make_the_account_wait() -> None:
    counts = Guesses()
    for _ in range(guesses.FREE_TRIES):
        counts.try_code("hash", 0)
    with pytest.raises(ExhaustedError):
        counts.try_code("hash", 1)
    counts.try_code("hash", 15)


def test_a_flood_cannot_push_a_count_out() -> None:
    assert guesses.MEMORY_S / gate.REST_S < guesses.COUNTS_MAX


@pytest.mark.autojump
async def test_a_flood_waits_in_a_bounded_queue_behind_other_clients() -> None:
    queue, served, refused = Gate(), [], []

    async def attempt(client: str, proven: bool = False) -> None:
        try:
            async with queue.turn(client, proven=proven):
                served.append(client)
                count = len(served)
                await trio.sleep(0.01)
                assert len(served) == count, "one at a time"
        except ExhaustedError:
            refused.append(client)

    async with trio.open_nursery() as nursery:
        for _ in range(500):
            nursery.start_soon(attempt, "flood")
        await trio.sleep(0.001)
        nursery.start_soon(attempt, "new address")
        nursery.start_soon(attempt, "device", True)
    assert served[1] == "device"
    assert "new address" in served[:4]
    assert (len(served), set(refused)) == (gate.WAITING_MAX + 1, {"flood"})


@pytest.mark.autojump
async def test_a_flood_from_the_addresses_of_one_network_waits_behind_a_new_device() -> None:
    queue, served = Gate(), []

    async def attempt(client: str) -> None:
        with suppress(ExhaustedError):
            async with queue.turn(client, proven=False):
                served.append(client)

    async with trio.open_nursery() as nursery:
        for number in range(500):
            nursery.start_soon(attempt, f"2001:db8:1:{number:x}::")
        await trio.sleep(0.001)
        nursery.start_soon(attempt, "2001:db8:2::")
    assert "2001:db8:2::" in served[:4]
    queue.guesses.failed("2001:db8:1:1::", "ada", 0)
    assert [queue.guesses.failures_near(each, 0) for each in ("2001:db8:1:2::", "2001:db8:2::")] == [1, 0]


def test_a_link_ends_when_its_creator_is_removed_or_reset() -> None:
    ada = Account("ada", "admin", 0).with_link("mesh", 0)[0]
    bob, code = Account("bob", "admin", 0).with_link("mesh", 0, ada)
    assert bob.accepts_link(code, "mesh", 0, ada.with_password("hash"))
    assert not bob.accepts_link(code, "mesh", 0, None)
    ada, own = ada.with_link("mesh", 0, ada)
    assert not bob.accepts_link(code, "mesh", 0, ada)
    assert ada.accepts_link(own, "mesh", 0)


def test_a_link_expires_and_a_device_is_forgotten_with_the_password() -> None:
    account, code = Account("ada", "admin", 0).with_link("mesh", 0)
    assert account.accepts_link(code, "mesh", LINK_LIFE_MS - 1)
    assert not account.accepts_link(code, "mesh", LINK_LIFE_MS)
    assert not account.knows_device(account.new_device())
    device = (account := account.with_password("hash")).new_device()
    assert account.knows_device(device)
    assert not account.with_password("other").knows_device(device)


def test_a_code_is_that_of_rfc_6238_and_works_once() -> None:
    key = base64.b32encode(b"12345678901234567890").decode()
    assert totp.step_of(key, "287 082", 59_000, after=0) == 1
    assert totp.step_of(key, "287082", 59_000, after=1) is None
    assert totp.step_of(key, "287082", 90_000, after=0) is None


@pytest.mark.parametrize("name", ["", "<b>x</b>", "a\x1b[2J", "=1+1", "..", "a/b", "a:b", "a\nb", "é", "a" * 33])
def test_a_name_that_could_be_more_than_text_is_refused(name: str) -> None:
    with pytest.raises(UsageError):
        checked_name(name)
