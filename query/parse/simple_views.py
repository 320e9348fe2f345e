"""Decide whether a view is automatically updatable: it must select from one table or one updatable view.

Source: PostgreSQL 15, `rewriteHandler.c` (view_query_is_auto_updatable).
"""

from __future__ import annotations

from query.parse.rewriting import nodes
from query.parse.tree import Call, Combined, Name, Query, Select, TableSource

NO_TABLE = "Views that do not select from a single table or view are not automatically updatable."


def why_not(query: Query) -> str:
    """Why the rows of a view of this query cannot be changed, in PostgreSQL's words; "": they can."""
    body = query.body
    if isinstance(body, Select):
        for clause, has_it in (
            ("DISTINCT", body.distinct is not None),
            ("GROUP BY", bool(body.group_by)),
            ("HAVING", body.having is not None),
            ("WITH", bool(query.common)),
            ("LIMIT or OFFSET", query.limit is not None or query.offset is not None),
        ):
            if has_it:
                return f"Views containing {clause} are not automatically updatable."
        if len(body.sources) == 1 and isinstance(body.sources[0], TableSource):
            return ""
    elif isinstance(body, Combined):
        return "Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable."
    return NO_TABLE


def is_simple(query: Query) -> bool:
    """Whether rows of such a view can be changed, and have a column that can."""
    if why_not(query) or not isinstance(query.body, Select):
        return False
    has_windows = any(isinstance(node, Call) and node.over is not None for node in nodes(query.body.targets))
    return not has_windows and any(isinstance(target.expression, Name) for target in query.body.targets)
