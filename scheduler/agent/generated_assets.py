"""Tells the files that a start command has compiled or collected from the uploads beside them. No I/O."""

from __future__ import annotations

import math
import os
import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Mapping

from scheduler.agent import file_kinds

GENERATING_S = 10.0
"""A file that was written this close to a script or a style beside it was generated with it."""

_VARIANT = re.compile(r"\.[0-9a-f]{12}(?=\.)|\.(gz|br)$")
"""Django adds a hash to the name of a collected file, and WhiteNoise a compressed copy."""


def generated_assets(written: Mapping[str, os.stat_result], inventory: Mapping[str, tuple[int, int]]) -> list[str]:
    """Return the written files that were generated at a start, as by Django's `collectstatic`."""
    by_root: dict[str, dict[str, os.stat_result]] = defaultdict(dict)
    for path, status in written.items():
        if root := file_kinds.asset_root(path):
            by_root[root][path] = status
    generated = []
    for root, files in by_root.items():
        if any(map(file_kinds.is_compiled, files)):
            generated += _generated_among(files, _copies(root, files, inventory))
    # A script or a style of the release that the app has rewritten remains a change, though it is no data.
    return [path for path in generated if path not in inventory or not file_kinds.is_compiled(path)]


def _generated_among(files: Mapping[str, os.stat_result], copies: Collection[str]) -> list[str]:
    compiled = filter(file_kinds.is_compiled, files)
    times = sorted(files[path].st_mtime for path in compiled if path in copies or not file_kinds.is_among_uploads(path))
    return [path for path in files if path in copies or _was_written_with(times, path, files[path].st_mtime)]


def _copies(root: str, files: Mapping[str, os.stat_result], inventory: Mapping[str, tuple[int, int]]) -> set[str]:
    """Return the files that the release has in another folder, as `blog/static/a.png` for `public/a.png`."""
    sizes: dict[str, set[int]] = defaultdict(set)  # by each ending of a shipped path
    for path, (size, _) in inventory.items():
        if not path.startswith(root):
            parts = path.split("/")
            for start in range(1, len(parts)):
                sizes["/".join(parts[start:])].add(size)
    copies = set()
    for path, status in files.items():
        ending = path.removeprefix(root)
        original = _VARIANT.sub("", ending)
        is_variant = original != ending and original in sizes
        if (is_variant or status.st_size in sizes.get(ending, ())) and not file_kinds.is_database(path):
            copies.add(path)
    return copies


def _was_written_with(times: list[float], path: str, time: float) -> bool:
    """Return whether a file was written together with the scripts and styles, whose sorted times are given."""
    if file_kinds.is_database(file_kinds.database_of(path)):
        return False
    index = bisect_left(times, time)
    since_previous = time - times[index - 1] if index > 0 else math.inf
    until_next = times[index] - time if index < len(times) else math.inf
    if file_kinds.is_among_uploads(path):  # the first upload may follow the last script within seconds
        return max(since_previous, until_next) <= GENERATING_S
    return min(since_previous, until_next) <= GENERATING_S
