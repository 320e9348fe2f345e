"""Translates between a store's portable owners and the user and group ids of this node."""

from __future__ import annotations

from typing import NamedTuple


class Owners(NamedTuple):
    """The ids that stand for a store's owners 0 to `count - 1`, in the user namespace of the primary's process."""

    first_id: int
    count: int = 1  # type: ignore[assignment]  # hides `tuple.count`
    first_group: int | None = None  # if it differs from `first_id`

    @property
    def first_gid(self) -> int:
        return self.first_id if self.first_group is None else self.first_group

    def shown(self, owner: int, group: int) -> tuple[int, int]:
        """Return the uid and gid of a stored owner and group. A number beyond the range is shown as the first id."""
        count = self.count
        return self.first_id + (owner if owner < count else 0), self.first_gid + (group if group < count else 0)

    def stored(self, uid: int, gid: int) -> tuple[int, int]:
        return self.stored_owner(uid), self.stored_group(gid)

    def stored_owner(self, uid: int) -> int:
        """Return the number to store for a uid. An id outside the range, such as a root daemon's, becomes 0."""
        owner = uid - self.first_id
        return owner if 0 <= owner < self.count else 0

    def stored_group(self, gid: int) -> int:
        group = gid - self.first_gid
        return group if 0 <= group < self.count else 0
