"""The signatures of extensions' functions and operators, in the same TSV formats as the built-in ones.

Those are in `query/resolution/*.tsv`.
"""

from __future__ import annotations

from functools import cache

FIRST_FUNCTION = 16010
FIRST_OPERATOR = 16200
"""Their oids count from here. PostgreSQL 15 does not use this range."""

# Each line has a name, the argument types, the result type, the flags, and the name in `query.functions`.
# The flags are the volatility, then s for strict, r for a set of rows, a for an aggregate.
_FUNCTIONS = {
    "uuid-ossp": """
        uuid_nil - uuid is uuid_nil
        uuid_ns_dns - uuid is uuid_ns_dns
        uuid_ns_url - uuid is uuid_ns_url
        uuid_ns_oid - uuid is uuid_ns_oid
        uuid_ns_x500 - uuid is uuid_ns_x500
        uuid_generate_v1 - uuid vs uuid_generate_v1
        uuid_generate_v1mc - uuid vs uuid_generate_v1
        uuid_generate_v3 uuid,text uuid is uuid_generate_v3
        uuid_generate_v4 - uuid vs gen_random_uuid
        uuid_generate_v5 uuid,text uuid is uuid_generate_v5""",
    "pgcrypto": """
        digest text,text bytea is pgcrypto_digest
        digest bytea,text bytea is pgcrypto_digest
        hmac text,text,text bytea is pgcrypto_hmac
        hmac bytea,bytea,text bytea is pgcrypto_hmac
        crypt text,text text is pgcrypto_crypt
        gen_salt text text vs pgcrypto_gen_salt
        gen_salt text,int4 text vs pgcrypto_gen_salt
        gen_random_bytes int4 bytea vs pgcrypto_random_bytes
        gen_random_uuid - uuid v gen_random_uuid""",
    "pg_trgm": """
        set_limit float4 float4 vs trgm_set_limit
        show_limit - float4 ss trgm_show_limit
        show_trgm text _text is trgm_show
        similarity text,text float4 is trgm_similarity
        similarity_op text,text bool ss trgm_similarity_op
        similarity_dist text,text float4 is trgm_similarity_dist
        word_similarity text,text float4 is trgm_word_similarity
        word_similarity_op text,text bool ss trgm_word_similarity_op
        word_similarity_commutator_op text,text bool ss trgm_word_similarity_commutator_op
        strict_word_similarity text,text float4 is trgm_strict_word_similarity
        strict_word_similarity_op text,text bool ss trgm_strict_word_similarity_op
        strict_word_similarity_commutator_op text,text bool ss trgm_strict_word_similarity_commutator_op""",
    "citext": """
        min citext citext ia min(citext)
        max citext citext ia max(citext)
        regexp_match citext,citext _text is citext_regexp_match
        regexp_match citext,citext,text _text is citext_regexp_match
        regexp_matches citext,citext _text isr citext_regexp_matches
        regexp_matches citext,citext,text _text isr citext_regexp_matches
        regexp_replace citext,citext,text text is citext_textregexreplace
        regexp_replace citext,citext,text,text text is citext_textregexreplace
        regexp_split_to_array citext,citext _text is citext_regexp_split_to_array
        regexp_split_to_array citext,citext,text _text is citext_regexp_split_to_array
        regexp_split_to_table citext,citext text isr citext_regexp_split_to_table
        regexp_split_to_table citext,citext,text text isr citext_regexp_split_to_table
        strpos citext,citext int4 is citext_strpos
        replace citext,citext,citext text is citext_replace
        split_part citext,citext,int4 text is citext_split_part
        translate citext,citext,text text is citext_translate""",
}

MISSING = {
    "pgcrypto": frozenset(
        """armor dearmor decrypt decrypt_iv encrypt encrypt_iv pgp_armor_headers pgp_key_id pgp_pub_decrypt
        pgp_pub_decrypt_bytea pgp_pub_encrypt pgp_pub_encrypt_bytea pgp_sym_decrypt pgp_sym_decrypt_bytea
        pgp_sym_encrypt pgp_sym_encrypt_bytea""".split()  # noqa: SIM905
    )
}
"""The functions that PostgreSQL's version of an extension has, and this one lacks."""

TRIGRAM_OPERATORS = {
    "%": "similarity_op",
    "<%": "word_similarity_op",
    "%>": "word_similarity_commutator_op",
    "<<%": "strict_word_similarity_op",
    "%>>": "strict_word_similarity_commutator_op",
    "<->": "similarity_dist",
    "<<->": "word_similarity_dist",
    "<->>": "word_similarity_commutator_dist",
    "<<<->": "strict_word_similarity_dist",
    "<->>>": "strict_word_similarity_commutator_dist",
}

_COMPARISONS = (
    ("=", "eq", "=", "<>"), ("<>", "ne", "<>", "="), ("<", "lt", ">", ">="), ("<=", "le", ">=", ">"),
    (">", "gt", "<", "<="), (">=", "ge", "<=", "<"), ("~<~", "lt", "", ""), ("~<=~", "le", "", ""),
    ("~>~", "gt", "", ""), ("~>=~", "ge", "", ""),
)  # fmt: skip
_MATCHES = {"~": "texticregexeq", "!~": "texticregexne", "~~": "texticlike", "!~~": "texticnlike"}

Line = tuple[str, list[str]]
"""An extension's name, and the fields of one of its functions or operators."""


@cache
def functions() -> dict[str, list[Line]]:
    """Return the functions of all extensions by name."""
    found: dict[str, list[Line]] = {}
    rows = ((extension, line.split()) for extension, text in _FUNCTIONS.items() for line in text.strip().splitlines())
    for oid, (extension, (name, takes, result, flags, function)) in enumerate(rows, FIRST_FUNCTION):
        kind = "a" if "a" in flags else "f"
        fields = [name, str(oid), kind, takes.strip("-"), result, flags.rstrip("a"), function, "", "", "", ""]
        found.setdefault(name, []).append((extension, fields))
    return found


def functions_of(extension: str) -> list[list[str]]:
    """List the functions of one extension."""
    return [fields for lines in functions().values() for each, fields in lines if each == extension]


@cache
def operators() -> dict[str, list[Line]]:
    """Return the operators of all extensions by name."""
    rows = [
        ("pg_trgm", [name, "text", "text", "bool" if "%" in name else "float4", f"trgm_{function}", "", ""])
        for name, function in TRIGRAM_OPERATORS.items()
    ]
    for name, ending, commutator, negator in _COMPARISONS:
        rows.append(("citext", [name, "citext", "citext", "bool", f"citext_{ending}", commutator, negator]))
    for name, function in _MATCHES.items():
        for right in ("citext", "text"):
            rows += [("citext", [each, "citext", right, "bool", function, "", ""]) for each in (name, f"{name}*")]
    found: dict[str, list[Line]] = {}
    for oid, (extension, fields) in enumerate(rows, FIRST_OPERATOR):
        found.setdefault(fields[0], []).append((extension, [*fields, str(oid)]))
    return found


@cache
def _extensions_by_oid() -> dict[int, str]:
    found = {int(fields[1]): extension for lines in functions().values() for extension, fields in lines}
    return found | {int(fields[-1]): extension for lines in operators().values() for extension, fields in lines}


def extension_with(oid: int) -> str:
    """Return the extension that has the function or operator of this oid, or an empty string."""
    return _extensions_by_oid().get(oid, "")


@cache
def changeable() -> frozenset[str]:
    """Return the library names of the functions that are not immutable."""
    return frozenset(fields[6] for lines in functions().values() for _, fields in lines if fields[5][0] != "i")
