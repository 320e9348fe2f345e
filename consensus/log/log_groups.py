"""Which groups need which segments of their common log, and what is done about one that holds on to old ones.

Segments go from the front alone, so one old entry keeps all that other groups have written since. Its group is asked to
take a snapshot first (`stragglers`). One without a quorum cannot, for its last entries are neither committed nor given
up: they are written once more, at the log's end (`stuck`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from consensus.log.log_records import GroupLog

STUCK_SHARE = 1 / 4
"""Of all segments, at most, hold entries of a group that is carried: else as much would be written as is gained."""


class GroupLogs(dict[int, GroupLog]):
    """By their numbers; one that was never met has an empty log. `segments` are all of the log, the oldest first."""

    def __missing__(self, group: int) -> GroupLog:
        log = self[group] = GroupLog(group)
        return log

    def needless(self, segments: Sequence[int], bases: Mapping[int, int]) -> list[int]:
        """Those at the front in which no group needs an entry, with these new bases; never the last one."""
        needless: list[int] = []
        for segment in segments[:-1]:
            if any(log.needs(segment, bases.get(group, log.base)) for group, log in self.items()):
                break
            needless.append(segment)
        return needless

    def stragglers(self, segments: Sequence[int], segments_max: int) -> dict[int, int]:
        """Of a log that has grown too long: which groups hold on to its older half, and up to which entry."""
        if len(segments) <= segments_max or len(self) == 1:
            return {}
        old = segments[: -segments_max // 2]
        highest = {group: max(log.highest.get(each, 0) for each in old) for group, log in self.items()}
        return {group: index for group, index in highest.items() if index > self[group].base}

    def stuck(self, segments: Sequence[int], segments_max: int, *, but: int) -> dict[int, list[int]]:
        """Of one that is twice as long: those who still need its first segment, each with all that it needs."""
        if len(segments) < 2 * segments_max:
            return {}
        needed = {
            group: [each for each in segments if log.needs(each, log.base)]
            for group, log in self.items()
            if group != but and log.needs(segments[0], log.base)
        }
        return {group: its for group, its in needed.items() if len(its) <= STUCK_SHARE * len(segments)}
