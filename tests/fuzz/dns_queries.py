"""A query to a container's name server. dnspython must be able to read the answer."""

from __future__ import annotations

import dns.message

from scheduler.runtimes.dns_messages import NO_ERROR, TYPE_A, TYPE_ANY, answer_to, question_of

QUERIES = [dns.message.make_query(name, kind, id=7).to_wire() for name, kind in (("Db.", "A"), ("a.b.", "AAAA"))]
EXAMPLES = (*QUERIES, QUERIES[0][:12], QUERIES[0][:14], QUERIES[0][:-1])
WORDS = (b"\0", b"\xc0\x0c", b"\x3f" + b"a" * 63, b"\x40", b"\0\1", b"\0\xff")
PARSERS = {"scheduler/runtimes/dns_messages.py": ""}


def parse(raw: bytes) -> None:
    if (question := question_of(raw)) is None:
        return
    answer = dns.message.from_wire(answer_to(raw, question, NO_ERROR, bytes((10, 0, 0, 2))))
    (asked,) = answer.question
    assert (b".".join(asked.name.labels[:-1]).lower().decode("latin-1"), asked.rdtype) == question[:2]
    assert [each[0].address for each in answer.answer] == ["10.0.0.2"] * (asked.rdtype in (TYPE_A, TYPE_ANY))
