"""`pg_get_keywords`, from which clients learn which identifiers need quoting.

Source: PostgreSQL 15, appendix C.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.functions.library import Library, Rows
from query.parse.words import NEEDS_AS, NOT_OF_FUNCTIONS, OF_FUNCTIONS, RESERVED
from query.types import Value

LIBRARY = Library()

UNRESERVED = """
    abort absolute access action add admin after aggregate also alter always asensitive assertion assignment at
    atomic attach attribute backward before begin breadth by cache call called cascade cascaded catalog chain
    characteristics checkpoint class close cluster columns comment comments commit committed compression
    configuration conflict connection constraints content continue conversion copy cost csv cube current cursor
    cycle data database day deallocate declare defaults deferred definer delete delimiter delimiters depends
    depth detach dictionary disable discard document domain double drop each enable encoding encrypted enum
    escape event exclude excluding exclusive execute explain expression extension external family filter
    finalize first following force forward function functions generated global granted groups handler header
    hold hour identity if immediate immutable implicit import include including increment index indexes inherit
    inherits inline input insensitive insert instead invoker isolation key label language large last leakproof
    level listen load local location lock locked logged mapping match matched materialized maxvalue merge method
    minute minvalue mode month move name names new next nfc nfd nfkc nfkd no normalized nothing notify nowait
    nulls object of off oids old operator option options ordinality others over overriding owned owner parallel
    parameter parser partial partition passing password plans policy preceding prepare prepared preserve prior
    privileges procedural procedure procedures program publication quote range read reassign recheck recursive
    ref referencing refresh reindex relative release rename repeatable replace replica reset restart restrict
    return returns revoke role rollback rollup routine routines rows rule savepoint schema schemas scroll search
    second security sequence sequences serializable server session set sets share show simple skip snapshot sql
    stable standalone start statement statistics stdin stdout storage stored strict strip subscription support
    sysid system tables tablespace temp template temporary text ties transaction transform trigger truncate
    trusted type types uescape unbounded uncommitted unencrypted unknown unlisten unlogged until update vacuum
    valid validate validator value varying version view views volatile whitespace within without work wrapper
    write xml year yes zone
"""
"""What means something in a statement, and can be a name all the same."""


def keywords() -> Iterator[tuple[Value, ...]]:
    """Each word, of which kind it is, and whether a column can have it as a new name without AS."""
    kinds = {
        ("R", "reserved"): RESERVED,
        ("T", "reserved (can be function or type name)"): OF_FUNCTIONS,
        ("C", "unreserved (cannot be function or type name)"): NOT_OF_FUNCTIONS,
        ("U", "unreserved"): UNRESERVED.split(),
    }
    found = sorted((word, *kind) for kind, words in kinds.items() for word in words)
    for word, letter, described in found:
        is_bare = word not in NEEDS_AS
        yield word, letter, int(is_bare), described, "can be bare label" if is_bare else "requires AS"


LIBRARY.add("pg_get_keywords", Rows(keywords, ("word", "catcode", "barelabel", "catdesc", "baredesc")))
