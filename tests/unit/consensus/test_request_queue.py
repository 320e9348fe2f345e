"""The queue of requests that wait for a session, beside a plain list."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from consensus.proposals.request_queue import Request, RequestQueue
from mesh.machine import NO_DEADLINE


@given(st.lists(st.tuples(st.sampled_from(("add", "add", "take", "expire", "return")), st.integers(0, 9)), min_size=20))
def test_it_keeps_the_order_and_knows_the_first_deadline(steps: list[tuple[str, int]]) -> None:
    queue = RequestQueue()
    listed: list[Request] = []
    taken: list[Request] = []
    for step, number in steps:
        if step == "add":
            listed.append(Request(1, b"", True, float(number)))
            queue.insert(len(queue), listed[-1])
        elif step == "take" and listed:
            taken.append(listed.pop(0))
            assert queue.take() is taken[-1]
        elif step == "expire" and listed:
            queue.remove(listed.pop(number % len(listed)))
        elif step == "return" and taken:
            listed.insert(0, taken.pop())
            queue.insert(0, listed[0])
        assert list(queue) == listed
        assert queue.first_deadline() == min((request.deadline for request in listed), default=NO_DEADLINE)
