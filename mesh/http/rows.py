"""How many connections the reactor serves in a row before the rest of the node has its turn.

Long rows are cheap, for their answers leave together. But a member's call waits for the row that it meets, and a
request to the API costs four times what a relayed one does. So a row is as long as fits into a fixed time.
"""

from __future__ import annotations

ROW_S = 0.0007
LENGTH_MIN, LENGTH_MAX = 4, 24

OTHERS_TURNS = 3
"""After a full row others have so many turns before the next one. A member's call needs a few, and so waits for one row
instead of one for each."""


class Rows:
    """Whose turn it is; `length` connections may be served whenever `others_turns` is 0.

    Args:
        row_s: What a row should take at most.
    """

    def __init__(self, row_s: float = ROW_S) -> None:
        self._row_s = row_s
        self.length = LENGTH_MAX
        self.others_turns = 0
        self._began = self._ended = 0.0

    def note_full(self, began: float) -> None:
        """The row that began then had all of its length: more may be waiting."""
        self._began = began
        self.others_turns = OTHERS_TURNS

    def pass_turn(self, now: float) -> None:
        """One of others' turns begins; with the first, the tasks that the row has woken have run."""
        if self.others_turns == OTHERS_TURNS:
            self._ended = now
        self.others_turns -= 1
        if not self.others_turns:
            # Where others take long themselves, a row may take as long: else they would have nearly all the time.
            fits = self._ended - self._began <= max(self._row_s, now - self._ended)
            self.length = min(LENGTH_MAX, self.length + 1) if fits else max(LENGTH_MIN, self.length - 1)
