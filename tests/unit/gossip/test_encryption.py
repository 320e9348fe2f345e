"""Encrypted datagrams: the nodes that can decrypt them, replays, and refusals."""

from __future__ import annotations

import pytest

from gossip.encryption import (
    ENCRYPTION_OVERHEAD_BYTES,
    QUIET_S,
    ROTATION_GRACE_S,
    WINDOW_BITS,
    DatagramCipher,
    GossipKey,
    KeyRing,
)
from mesh.errors import FailedError, ProtocolError
from tests.unit.gossip.network import id_of

OLD, NEW = GossipKey(1, b"o" * 32), GossipKey(2, b"n" * 32)
MEMBERS = {id_of(name) for name in "ab"}


def a_cipher(name: str, *keys: GossipKey, boot: int = 1, nonce: bytes = b"n1") -> DatagramCipher:
    ring = KeyRing(keys or (OLD,))
    return DatagramCipher(ring, me=id_of(name), boot_counter=boot, boot_nonce=nonce, is_member=MEMBERS.__contains__)


def refused(cipher: DatagramCipher, datagram: bytes, now: float = 0.0) -> str:
    with pytest.raises(ProtocolError) as caught:
        cipher.decrypt(now, datagram)
    return caught.value.stable_code


def test_what_one_seals_another_opens_once() -> None:
    datagram = a_cipher("a").encrypt(0.0, b"hello")
    decryptor = a_cipher("b")
    assert decryptor.decrypt(0.0, datagram) == (id_of("a"), b"hello")
    assert refused(decryptor, datagram) == "gossip.replay"
    assert len(datagram) == len(b"hello") + ENCRYPTION_OVERHEAD_BYTES


def test_every_flipped_bit_is_noticed() -> None:
    datagram = a_cipher("a").encrypt(0.0, b"hello")
    for index in range(len(datagram)):
        for bit in range(8):
            damaged = bytearray(datagram)
            damaged[index] ^= 1 << bit
            assert refused(a_cipher("b"), bytes(damaged)).startswith("gossip.")


def test_a_cut_datagram_is_refused_at_every_length() -> None:
    datagram = a_cipher("a").encrypt(0.0, b"hello")
    for length in range(len(datagram)):
        assert refused(a_cipher("b"), datagram[:length]) == "gossip.tag"


def test_strangers_and_ones_own_echo_are_refused() -> None:
    assert refused(a_cipher("b"), a_cipher("z").encrypt(0.0, b"x")) == "gossip.sender"
    sender = a_cipher("a")
    assert refused(sender, sender.encrypt(0.0, b"x")) == "gossip.sender"


def test_datagrams_in_any_order_within_the_window_open() -> None:
    sender, decryptor = a_cipher("a"), a_cipher("b")
    datagrams = [sender.encrypt(0.0, bytes([number])) for number in range(20)]
    order = [19, 3, 0, 18, 7]
    assert [decryptor.decrypt(0.0, datagrams[number])[1][0] for number in order] == order
    assert all(refused(decryptor, datagrams[number]) == "gossip.replay" for number in order)


def test_the_window_ends_exactly_where_it_says() -> None:
    sender, decryptor = a_cipher("a"), a_cipher("b")
    datagrams = [sender.encrypt(0.0, b"x") for _ in range(WINDOW_BITS + 1)]
    decryptor.decrypt(0.0, datagrams[WINDOW_BITS])
    decryptor.decrypt(0.0, datagrams[1])
    assert refused(decryptor, datagrams[0]) == "gossip.replay"


def test_a_refused_datagram_leaves_the_window_as_it_was() -> None:
    sender, decryptor = a_cipher("a"), a_cipher("b")
    first = sender.encrypt(0.0, b"first")
    forged = bytearray(first)
    forged[-1] ^= 1
    refused(decryptor, bytes(forged))
    assert decryptor.decrypt(0.0, first)[1] == b"first"


def test_all_keys_of_the_ring_open_and_dropped_ones_do_not() -> None:
    decryptor = a_cipher("b", NEW, OLD)
    assert decryptor.decrypt(0.0, a_cipher("a", OLD).encrypt(0.0, b"x"))[1] == b"x"
    assert decryptor.decrypt(0.0, a_cipher("a", NEW, nonce=b"n2", boot=2).encrypt(0.0, b"y"))[1] == b"y"
    decryptor.set_ring(0.0, KeyRing((NEW,)))
    assert refused(decryptor, a_cipher("a", OLD, boot=3).encrypt(0.0, b"z")) == "gossip.key"


def test_a_new_key_seals_only_when_the_others_had_time_to_learn_it() -> None:
    sender, behind = a_cipher("a", OLD), a_cipher("b", OLD)
    sender.set_ring(10.0, KeyRing((NEW, OLD)))
    assert behind.decrypt(10.0, sender.encrypt(10.0, b"x"))[1] == b"x"
    late = 10.0 + ROTATION_GRACE_S
    assert refused(behind, sender.encrypt(late, b"y"), late) == "gossip.key"


def test_a_key_that_was_dropped_never_seals_again() -> None:
    sender = a_cipher("a", OLD)
    sender.set_ring(10.0, KeyRing((NEW, OLD)))
    sender.set_ring(11.0, KeyRing((NEW,)))
    assert a_cipher("b", NEW).decrypt(11.0, sender.encrypt(11.0, b"x"))[1] == b"x"


def test_without_a_key_nothing_is_sealed() -> None:
    cipher = DatagramCipher(KeyRing(()), me=id_of("a"), boot_counter=1, boot_nonce=b"n", is_member=MEMBERS.__contains__)
    with pytest.raises(FailedError):
        cipher.encrypt(0.0, b"x")


def test_a_restart_is_heard_at_once_and_its_predecessor_no_more() -> None:
    before, after, decryptor = a_cipher("a", boot=1), a_cipher("a", boot=2, nonce=b"n2"), a_cipher("b")
    early, late = before.encrypt(0.0, b"early"), before.encrypt(0.0, b"late")
    decryptor.decrypt(0.0, early)
    decryptor.decrypt(1.0, after.encrypt(1.0, b"after"))
    assert refused(decryptor, late, 2.0) == "gossip.replay"


def test_a_recording_of_the_life_before_an_emptied_disk_does_not_silence_the_one_after_it() -> None:
    decryptor, former, reborn = a_cipher("b"), a_cipher("a", boot=5), a_cipher("a", boot=1, nonce=b"n2")
    heard, recorded = former.encrypt(0.0, b"x"), former.encrypt(0.0, b"y")
    decryptor.decrypt(0.0, heard)
    decryptor.set_boots({id_of("a"): (1, b"n2")})
    decryptor.decrypt(1.0, reborn.encrypt(1.0, b"here"))
    assert refused(decryptor, heard, 2.0) == "gossip.replay"
    assert refused(decryptor, recorded, QUIET_S * 2) == "gossip.replay"
    assert decryptor.decrypt(2.0, reborn.encrypt(2.0, b"still here"))[1] == b"still here"


def test_a_start_that_was_displaced_wrongly_returns_and_nothing_of_it_opens_twice() -> None:
    decryptor, living, recorded = a_cipher("b"), a_cipher("a", boot=2, nonce=b"n2"), a_cipher("a", boot=1)
    decryptor.set_boots({id_of("a"): (2, b"n2")})
    heard = living.encrypt(0.0, b"x")
    decryptor.decrypt(0.0, heard)
    late = QUIET_S + 1.0
    assert decryptor.decrypt(late, recorded.encrypt(0.0, b"old"))[1] == b"old"
    assert refused(decryptor, heard, late) == "gossip.replay"
    assert decryptor.decrypt(late, living.encrypt(late, b"back"))[1] == b"back"


@pytest.mark.parametrize("boot", [1, 9], ids=["in-its-present-start", "in-a-later-one"])
def test_a_removed_member_silences_nobody_with_the_key_that_it_still_has(boot: int) -> None:
    """The old key opens for a day, and what it takes to speak as somebody else stands in the clear."""
    decryptor, living, forger = a_cipher("b", NEW, OLD), a_cipher("a", NEW, OLD), a_cipher("a", OLD, boot=boot)
    for _ in range(WINDOW_BITS + 1):
        forged = forger.encrypt(0.0, b"forged")
    decryptor.decrypt(0.0, forged)  # nobody can know better yet
    assert decryptor.decrypt(1.0, living.encrypt(1.0, b"here"))[1] == b"here"
    assert refused(decryptor, forger.encrypt(2.0, b"forged"), 2.0) == "gossip.key"
    assert decryptor.decrypt(2.0, living.encrypt(2.0, b"still here"))[1] == b"still here"


def test_after_a_recovery_an_older_key_may_be_the_newest_and_nothing_opens_twice() -> None:
    decryptor, sender = a_cipher("b", OLD), a_cipher("a", OLD)
    early = sender.encrypt(0.0, b"early")
    decryptor.decrypt(0.0, early)
    for ring in (KeyRing((NEW, OLD)), KeyRing((OLD,))):
        for cipher in (sender, decryptor):
            cipher.set_ring(10.0, ring)
        late = 10.0 + ROTATION_GRACE_S
        assert decryptor.decrypt(late, sender.encrypt(late, b"x"))[1] == b"x"
    assert refused(decryptor, early, late) == "gossip.replay"


def test_a_generation_may_have_another_key_after_a_recovery() -> None:
    other = GossipKey(OLD.generation, b"r" * 32)
    sender, decryptor = a_cipher("a", OLD), a_cipher("b", OLD)
    decryptor.decrypt(0.0, sender.encrypt(0.0, b"x"))
    for cipher in (sender, decryptor):
        cipher.set_ring(1.0, KeyRing((other,)))
    assert decryptor.decrypt(1.0, sender.encrypt(1.0, b"y"))[1] == b"y"


def test_a_twin_with_the_same_counter_is_refused_and_counted() -> None:
    decryptor = a_cipher("b")
    decryptor.decrypt(0.0, a_cipher("a", nonce=b"n1").encrypt(0.0, b"x"))
    assert refused(decryptor, a_cipher("a", nonce=b"n2").encrypt(1.0, b"y"), 1.0) == "gossip.twin"
    assert decryptor.statistics().clones == 1


def test_a_node_with_an_emptied_disk_is_heard_after_its_former_life_fell_silent() -> None:
    decryptor = a_cipher("b")
    decryptor.decrypt(0.0, a_cipher("a", boot=9).encrypt(0.0, b"x"))
    reborn = a_cipher("a", boot=1, nonce=b"n2")
    assert refused(decryptor, reborn.encrypt(1.0, b"y"), 1.0) == "gossip.replay"
    assert decryptor.decrypt(QUIET_S + 0.1, reborn.encrypt(1.0, b"z"))[1] == b"z"


def test_a_start_that_the_ledger_has_named_is_heard_at_once_whatever_its_counter_and_displaces_once() -> None:
    decryptor, former = a_cipher("b"), a_cipher("a", boot=5)
    heard = former.encrypt(0.0, b"x")
    decryptor.set_boots({id_of("a"): (5, b"n1")})
    assert decryptor.decrypt(0.0, heard)[1] == b"x"
    reborn = a_cipher("a", boot=1, nonce=b"n2")
    assert refused(decryptor, reborn.encrypt(1.0, b"y"), 1.0) == "gossip.replay"
    decryptor.set_boots({id_of("a"): (1, b"n2")})
    assert decryptor.decrypt(1.0, reborn.encrypt(1.0, b"z"))[1] == b"z"
    decryptor.set_boots({id_of("a"): (1, b"n2")})
    assert decryptor.decrypt(2.0, a_cipher("a", boot=2, nonce=b"n3").encrypt(2.0, b"later"))[1] == b"later"
    assert refused(decryptor, reborn.encrypt(3.0, b"recorded"), 3.0) == "gossip.replay"


def test_no_two_starts_share_a_key_stream() -> None:
    """The counter is the nonce, so the keys must differ: equal plaintexts give unrelated ciphertexts."""
    one = a_cipher("a", boot=1, nonce=b"n1").encrypt(0.0, b"x" * 32)[-48:]
    other = a_cipher("a", boot=1, nonce=b"n2").encrypt(0.0, b"x" * 32)[-48:]
    third = a_cipher("b", boot=1, nonce=b"n1").encrypt(0.0, b"x" * 32)[-48:]
    assert len({one, other, third}) == 3
