"""No acknowledged change is lost when several clients make changes at the same moment."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

HANDS = 8


def test_labels_that_are_set_at_the_same_moment_all_stay(node) -> None:
    with ThreadPoolExecutor(HANDS) as people:
        at_once = threading.Barrier(HANDS)

        def label(number: int) -> dict[str, Any]:
            at_once.wait()
            answer: dict[str, Any] = node.client.post("/v1/nodes/n1/labels", {"labels": [f"key{number}=set"]})
            return answer

        answers = list(people.map(label, range(HANDS)))
        assert all(answers[number]["labels"][f"key{number}"] == "set" for number in range(HANDS))
        assert len(node.client.get("/v1/nodes/n1")["labels"]) == HANDS
