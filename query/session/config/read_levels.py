"""The consistency of a session's reads, chosen by the parameter `freecloud.read_level`.

quorum      linearizable; a majority confirms each read
strong      linearizable, using a leader lease of 0.1 s (docs/design/consensus.md); the default
bounded     this node's copy, unless it is older than `freecloud.read_age_max`
local       this node's copy, even without a leader

Statements that change or lock rows always read the latest state, or their commits would be rejected.
"""

from __future__ import annotations

from math import inf

from query.access import Access
from query.backend import Notice
from query.session.config.effective_settings import EffectiveSettings

QUORUM, STRONG = "quorum", "strong"
NEWEST = (QUORUM, STRONG)

FRESH_S = 2.0
"""The age above which a local read gets a staleness notice. A node hears from its leader several times a second."""


async def see(access: Access, bearings: EffectiveSettings, *, only_reads: bool, deadline: float) -> Notice | None:
    """Wait until this node's replica meets the session's read consistency level. Return a notice if it may be stale.

    Raises:
        NoQuorumError: A read barrier was needed, and no node confirmed its leadership in time.
    """
    level, parameters = bearings.read_level, bearings.parameters
    is_bounded = level == "bounded"
    age_s = 0.0 if level in NEWEST or not only_reads else await access.age(deadline=deadline, is_proven=is_bounded)
    is_too_old = is_bounded and age_s * 1000 > parameters.duration_ms("freecloud.read_age_max")
    if level in NEWEST or not only_reads or is_too_old:
        await access.read_barrier(deadline=deadline)
        return None
    if is_bounded and age_s > FRESH_S:  # the notice is about the last contact, which the upper bound may predate
        age_s = await access.age(deadline=deadline)
    since = f"for {age_s:.0f} seconds" if age_s < inf else "since it started"
    text = f"results may be stale: this node has had no contact with a leader {since}"
    return Notice("NOTICE", "01000", text) if age_s > FRESH_S else None
