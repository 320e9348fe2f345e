"""A member that signs any input of the fuzzer, so that a real state machine acts on the input as well as parsing it.

Signatures are hashes here, for speed. Everything in this member's name counts as signed, so mutations pass that check.
"""

from __future__ import annotations

import hashlib
import random
from contextlib import suppress
from dataclasses import replace

from gossip.anti_entropy import PushPullInitiator
from gossip.encryption import ENCRYPTION_OVERHEAD_BYTES
from gossip.messages import (
    GOSSIP,
    Ack,
    Claim,
    ClaimBody,
    CompareAll,
    Compared,
    ComparePage,
    Dead,
    Evidence,
    FactsDigest,
    FetchFacts,
    MemberFacts,
    Merged,
    Nack,
    NodeStatus,
    Packet,
    PageFacts,
    Ping,
    PingRequest,
    PushFacts,
    PushPull,
    PushPullReply,
    RecordAdvert,
    Rumour,
    StreamOutcome,
    Suspect,
    Update,
    WirePacket,
    decode_packet,
)
from gossip.outbox import Exchange
from gossip.profiles import DATAGRAM_BYTES_MAX, LAN
from gossip.record import RECORD, SIGNING_DOMAIN, SignedRecord
from gossip.swim import Swim
from mesh.errors import ProtocolError, UpgradeNeeded
from tests.fuzz import messages
from tests.unit.gossip.network import WALL_START_MS, a_record, id_of, public_key

BETWEEN = b"~~"
STEPS_MAX = 8
TICKS = 3
"""After each step: what it has started goes on for a while."""

KEYS = {id_of(name): public_key(name) for name in "alob"}
ME, LIAR, OTHER, BYSTANDER = KEYS
FORGED = b"\xff" * 64


def signature(key: bytes, domain: bytes, message: bytes) -> bytes:
    return hashlib.blake2b(domain + message, key=key).digest()


def verify(key: bytes, domain: bytes, message: bytes, signed: bytes) -> bool:
    return signed != FORGED if key == KEYS[LIAR] else signed == signature(key, domain, message)


def machine(name: str, boot_counter: int = 1) -> Swim:
    key = public_key(name)
    swim = Swim(
        id_of(name), LAN, address=f"{name}:1", boot_counter=boot_counter, boot_nonce=b"n", verify=verify,
        sign=lambda domain, message: signature(key, domain, message), rng=random.Random(1), now=0.0,
    )  # fmt: skip
    swim.set_wall_clock(0.0, WALL_START_MS)
    swim.set_members(0.0, KEYS)
    for node_id in KEYS:
        swim.set_addresses(0.0, node_id, ("there:1",))
    swim.publish(0.0, a_record(name))
    swim.tick(0.0)
    return swim


def lies(raw: bytes) -> None:
    """Messages one after the other. The node goes on, objects when accused, and says only what others can read."""
    swim, now = machine("a"), 0.0
    conversation = swim.begin_exchange(now, Exchange(LIAR, (OTHER, LIAR) if raw[:2] == BETWEEN else ()))
    for step in raw.split(BETWEEN)[:STEPS_MAX]:
        incarnation = swim.incarnation
        _tell(swim, now, conversation, step)
        for _ in range(TICKS):
            now = max(now, swim.next_deadline())
            swim.tick(now)
        output = swim.take_output()
        assert swim.incarnation > incarnation or not any(note.kind == "accused" for note in output.notes)
        for send in output.sends:
            assert len(send.payload) + ENCRYPTION_OVERHEAD_BYTES <= DATAGRAM_BYTES_MAX
            decode_packet(send.payload)
    GOSSIP.decode(GOSSIP.encode(swim.handle_push_pull(now, PushPull(FetchFacts(tuple(KEYS))))))


def _tell(swim: Swim, now: float, conversation: PushPullInitiator, step: bytes) -> None:
    """Only what the node's shell expects to be raised is let pass."""
    try:
        message: object = GOSSIP.decode(step)
        message = decode_packet(step) if isinstance(message, WirePacket) else message
    except ProtocolError, UpgradeNeeded:
        return
    if isinstance(message, Packet):
        swim.receive(now, LIAR, message, source="l:1")
    elif isinstance(message, Update):
        swim.receive(now, LIAR, Packet(1, 0, 0, Rumour(), (message,)))
    elif isinstance(message, PushPull):
        GOSSIP.encode(swim.handle_push_pull(now, message))
    elif isinstance(message, PushPullReply):
        with suppress(ProtocolError):
            swim.receive_reply(now, conversation, message)


def with_other_values(raw: bytes, rng: random.Random) -> bytes:
    """One step is changed, or another comes in: of an example, or a record that the liar has made up."""
    steps = raw.split(BETWEEN)
    at = rng.randrange(len(steps))
    match rng.randrange(4):
        case 0:
            steps.insert(at, rng.choice(rng.choice(EXAMPLES).split(BETWEEN)))
        case 1:
            made_up = replace(OWN_RECORD, record=messages.with_other_values(OWN_RECORD.record, rng))
            steps.insert(at, GOSSIP.encode(PushPull(PushFacts((MemberFacts(LIAR, None, made_up),)))))
        case _:
            steps[at] = messages.with_other_values(steps[at], rng)
    return BETWEEN.join(steps)


def _facts(name: str, boot_counter: int = 1) -> tuple[MemberFacts, Claim]:
    """What this member has really said of itself."""
    reply = machine(name, boot_counter).handle_push_pull(0.0, PushPull(FetchFacts((id_of(name),)))).step
    assert isinstance(reply, PageFacts)
    (facts,) = reply.facts
    assert isinstance(facts.statement, Claim)
    return facts, facts.statement


def _examples() -> tuple[bytes, ...]:
    (mine, my_claim), (later, later_claim), (others, claim), (own, own_claim) = map(
        _facts, "aaol", (1, 2, 1, 1), strict=False
    )
    seen = Evidence(500, 3, 1, StreamOutcome.FAILED, link_closed=True)
    away, left = (
        Claim(ClaimBody(LIAR, 1 << 60, how, 5000, ""), bytes(64)) for how in (NodeStatus.AWAY, NodeStatus.LEFT)
    )
    forged = Claim(later_claim.body, FORGED)
    digests = tuple(FactsDigest(node_id, age, 0, age, age) for node_id in KEYS for age in (0, 1 << 60))
    page = PageFacts(min(KEYS), (others,), tuple(KEYS))
    records = (replace(OWN_RECORD, signature=FORGED), replace(OWN_RECORD, record=b"x"), OWN_RECORD)
    bodies = (Ping(5, ME, 1), PingRequest(5, OTHER), Ack(1), Nack(1))
    talks: tuple[tuple[object, ...], ...] = (
        (own_claim, *(WirePacket(1 << 60, 1, 7, body, (GOSSIP.encode(claim),)) for body in bodies)),
        (claim, *(Suspect(claim, by, seen) for by in (LIAR, BYSTANDER, OTHER, LIAR)), Dead(claim, LIAR)),
        (Suspect(my_claim, LIAR, seen), Dead(my_claim, LIAR), my_claim, forged, Dead(later_claim, LIAR)),
        (own_claim, Dead(own_claim, LIAR), away, left, RecordAdvert(OTHER, 1, 7)),
        tuple(
            PushPull(step) for step in (PushFacts((mine, later, others, own)), ComparePage(digests), CompareAll(b""))
        ),
        tuple(PushPullReply(step) for step in (Compared(False), page, Merged(), replace(page, through=max(KEYS)))),
        tuple(PushPull(PushFacts((MemberFacts(LIAR, None, record),))) for record in records),
        (PushPullReply(Compared(True)), PushPullReply(Merged())),
    )
    fetched = BETWEEN + GOSSIP.encode(PushPullReply(page))
    return (*(BETWEEN.join(map(GOSSIP.encode, talk)) for talk in talks), fetched)


_RECORD = RECORD.encode(a_record("l", boot_counter=9, version=9))
OWN_RECORD = SignedRecord(LIAR, 9, 9, _RECORD, signature(KEYS[LIAR], SIGNING_DOMAIN, _RECORD))
EXAMPLES = _examples()
