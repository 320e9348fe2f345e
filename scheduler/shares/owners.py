"""Decides which user of an app counts as which user of the machine in a shared folder, on a root node. No I/O.

Each row of a map has an id on the disk, the id that it becomes on this node, and a count.
"""

from __future__ import annotations

from collections.abc import Collection

from scheduler.containers.requirements import ID_COUNT

Rows = list[tuple[int, int, int]]

IDS_END = (1 << 32) - 1

ROOT_STAND_IN = 65533
"""The user and group that apps act as in place of root in a share. Distributions give this id to no account."""


def for_process(owner: tuple[int, int], user: int) -> dict[str, Rows]:
    """Make the app's user the owner of the folder."""
    return {"uid": _completed([(owner[0], user, 1)]), "gid": _completed([(owner[1], user, 1)])}


def for_container(owner: tuple[int, int], root_id: int, used: Collection[int], *, writable: bool) -> dict[str, Rows]:
    """Give a container's users the ids that they have under Docker, except for its root.

    In a writable folder, that root acts as the owner. If the container has a user with the owner's id, as with
    PUID=1000, then that user is the owner. Root then has an id that no account has, as it does in a read-only folder.
    It can still use the files of all users but the machine's root. If the owner is root, all ids are as under Docker.

    Args:
        owner: The folder's uid and gid.
        root_id: The id of the containers' root on this node.
        used: The ids of the container's users.
    """
    uid, gid = owner
    is_root_owner = writable and uid not in used

    def rows(own: int) -> Rows:
        others = [(1, root_id + 1, ID_COUNT - 1)]
        if uid == 0 and own < ID_COUNT:
            return [(0, root_id, 1), *others]
        if own >= ID_COUNT or own == 0:
            return [(own, root_id, 1), *others]
        if not is_root_owner:
            return [(root_id, root_id, 1), *others]
        around = [(1, root_id + 1, own - 1), (own + 1, root_id + own + 1, ID_COUNT - own - 1)]
        return [(own, root_id, 1), (root_id + own, root_id + own, 1), *(row for row in around if row[2])]

    return {"uid": _completed(rows(uid)), "gid": _completed(rows(gid))}


def _completed(rows: Rows) -> Rows:
    """Let all other ids stay as they are. No app can take those.

    Linux lets nobody change, rename or delete a file whose owner or group has no row, whatever its mode.
    """
    taken = sorted((first, first + count) for disk, here, count in rows for first in (disk, here))
    free, start = Rows(), 0
    for first, end in (*taken, (IDS_END, IDS_END)):
        if first > start:
            free.append((start, start, first - start))
        start = max(start, end)
    return [*rows, *free]
