"""How new the rows have to be that a session's queries see: its parameter `freecloud.read_level`.

quorum      all that was committed anywhere before: a majority is asked each time
strong      the same; the node that leads asks once for a tenth of a second (docs/design/consensus.md); the default
bounded     what this node has, unless that is older than `freecloud.read_age_max`
local       what this node has, also where there is no leader

Statements that change or lock rows are always computed from the newest: they would be refused otherwise.
"""

from __future__ import annotations

from math import inf

from query.access import Access
from query.backend import Notice
from query.session.bearings import Bearings

QUORUM, STRONG = "quorum", "strong"
NEWEST = (QUORUM, STRONG)

FRESH_S = 2.0
"""A node hears its leader several times a second."""


async def see(access: Access, bearings: Bearings, *, only_reads: bool, deadline: float) -> Notice | None:
    """Have new read transactions see what the session wants a statement to see; returns what is to be told of old rows.

    Raises:
        NoQuorumError: The leader had to be asked, and nobody could prove in time to lead.
    """
    level, parameters = bearings.read_level, bearings.parameters
    age_s = 0.0 if level in NEWEST or not only_reads else await access.age(deadline=deadline)
    is_too_old = level == "bounded" and age_s * 1000 > parameters.duration_ms("freecloud.read_age_max")
    if level in NEWEST or not only_reads or is_too_old:
        await access.read_barrier(deadline=deadline)
        return None
    since = f"for {age_s:.0f} seconds" if age_s < inf else "since it started"
    text = f"results may be stale: this node has had no contact with a leader {since}"
    return Notice("NOTICE", "01000", text) if age_s > FRESH_S else None
