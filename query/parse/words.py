"""SQL keywords, grouped by the contexts in which they cannot be used as identifiers.

Source: `pg_get_keywords()` of PostgreSQL 15; appendix C.
"""

from __future__ import annotations

RESERVED = frozenset(
    """all analyse analyze and any array as asc asymmetric both case cast check collate column constraint create
    current_catalog current_date current_role current_time current_timestamp current_user default deferrable desc
    distinct do else end except false fetch for foreign from grant group having in initially intersect into lateral
    leading limit localtime localtimestamp not null offset on only or order placing primary references returning select
    session_user some symmetric table then to trailing true union unique user using variadic when where window
    with""".split()  # noqa: SIM905
)
"""Never a name without quotes."""

OF_FUNCTIONS = frozenset(
    """authorization binary collation concurrently cross current_schema freeze full ilike inner is isnull join left like
    natural notnull outer overlaps right similar tablesample verbose""".split()  # noqa: SIM905
)
"""Names of functions and types, and of nothing else."""

NOT_OF_FUNCTIONS = frozenset(
    """between bigint bit boolean char character coalesce dec decimal exists extract float greatest grouping inout int
    integer interval least national nchar none normalize nullif numeric out overlay position precision real row setof
    smallint substring time timestamp treat trim values varchar xmlattributes xmlconcat xmlelement xmlexists xmlforest
    xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable""".split()  # noqa: SIM905
)
"""Names of columns and tables, but a function of that name has a grammar of its own."""

NEEDS_AS = frozenset(
    """array as char character create day except fetch filter for from grant group having hour intersect into isnull
    limit minute month notnull offset on order over overlaps precision returning second to union varying where window
    with within without year""".split()  # noqa: SIM905
)
"""A column's new name that has to stand behind AS."""
