"""Tracks which Raft groups need which segments of the shared log, and finds the groups that pin old segments.

Segments are deleted only from the front, so one old entry retains everything that other groups have written since. Its
group is first asked to take a snapshot (`stragglers`). A group without a quorum cannot, because its last entries are
neither committed nor discarded. Its entries are copied to the end of the log instead (`stuck`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from consensus.log.log_records import GroupLog

STUCK_SHARE = 1 / 4
"""A group's entries are copied forward only if they span at most this share of all segments; more would gain little."""


class GroupLogs(dict[int, GroupLog]):
    """Maps each Raft group's id to its metadata in the shared log, to decide which segment files can be deleted.

    Items are created on first use. Every `segments` argument lists all segment numbers, oldest first.
    """

    def __missing__(self, group: int) -> GroupLog:
        log = self[group] = GroupLog(group)
        return log

    def obsolete(self, segments: Sequence[int], bases: Mapping[int, int]) -> list[int]:
        """Return the oldest log segments that no Raft group needs once each is compacted to its index in `bases`.

        The last segment is never included.
        """
        obsolete: list[int] = []
        for segment in segments[:-1]:
            if any(log.needs(segment, bases.get(group, log.base)) for group, log in self.items()):
                break
            obsolete.append(segment)
        return obsolete

    def stragglers(self, segments: Sequence[int], segments_max: int) -> dict[int, int]:
        """Return the Raft groups whose entries prevent deleting old segments, if the shared log has too many.

        Each group maps to its highest index in those segments.
        """
        if len(segments) <= segments_max or len(self) == 1:
            return {}
        old = segments[: -segments_max // 2]
        highest = {group: max(log.highest.get(each, 0) for each in old) for group, log in self.items()}
        return {group: index for group, index in highest.items() if index > self[group].base}

    def stuck(self, segments: Sequence[int], segments_max: int, *, excluding: int) -> dict[int, list[int]]:
        """Return the Raft groups whose entries should be copied to the log's end so that old segments can be deleted.

        These groups still need the oldest segment when the shared log has reached twice `segments_max`. Each maps to
        the segments that hold its entries.
        """
        if len(segments) < 2 * segments_max:
            return {}
        needed = {
            group: [each for each in segments if log.needs(each, log.base)]
            for group, log in self.items()
            if group != excluding and log.needs(segments[0], log.base)
        }
        return {group: its for group, its in needed.items() if len(its) <= STUCK_SHARE * len(segments)}
