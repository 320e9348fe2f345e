"""PostgreSQL judges what random regular expressions match, and what each of their groups gets."""

from __future__ import annotations

import random

import psycopg

from query.errors import SqlError
from query.functions import regular_expressions
from query.functions.regex_groups import ASCII
from query.functions.regex_syntax import CLASSES
from query.values.array_form import unpack
from tests.postgres import Postgres

SEED = 1
PATTERNS = 1500
TEXTS_OF_EACH = 4

CHARACTERS = ("a", "a", "b", "b", "ab", "c", ".", ".", "[ab]", "[^a]", r"\s", "é")
EDGES = ("^", "$", r"\A", r"\Z", r"\y", r"\Y")
QUANTIFIERS = (*"**++??", "{0}", "{1}", "{2}", "{1,1}", "{0,2}", "{0,3}", "{1,2}", "{2,3}", "{2,}")
REPLACEMENTS = (r"<\&>", r"<\1|\2|\3>")
QUESTION = """select regexp_match(t, p, f), regexp_replace(t, p, %s, f || 'g'), regexp_replace(t, p, %s, f || 'g')
    from (values (%s, %s, %s)) as asked (t, p, f)"""


def piece(rng: random.Random, depth: int, lazy_share: float) -> str:
    if rng.random() < 0.06:
        return rng.choice(EDGES)
    found = rng.choice(CHARACTERS)
    if depth and rng.random() < 0.55:
        found = rng.choice(("(", "(", "(?:")) + expression(rng, depth - 1, lazy_share) + ")"
    if rng.random() < 0.55:
        found += rng.choice(QUANTIFIERS) + "?" * (rng.random() < lazy_share)
    return found


def expression(rng: random.Random, depth: int, lazy_share: float) -> str:
    lengths = rng.choices(range(5), (1, 8, 8, 4, 1), k=rng.choice((1, 1, 1, 1, 2, 2, 3)))
    return "|".join("".join(piece(rng, depth, lazy_share) for _ in range(length)) for length in lengths)


def ours(text: str, pattern: str, letters: str) -> tuple[object, ...]:
    groups = regular_expressions.regexp_match(text, pattern, letters)
    replaced = (regular_expressions.replace(text, pattern, each, letters + "g") for each in REPLACEMENTS)
    return (None if groups is None else unpack(groups)[1], *replaced)


def test_matches_and_their_groups_are_postgresqls(postgres: Postgres) -> None:
    rng = random.Random(SEED)
    wrong = []
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        for _ in range(PATTERNS):
            pattern = expression(rng, rng.choice((1, 1, 2, 2, 3)), rng.choice((0, 0.3, 0.6, 1)))
            if len(pattern) > 80:  # PostgreSQL finds some of those too complex
                continue
            letters = rng.choice(("", "", "i", "n"))
            alphabets = ("ab", "aabbc", "aabA \n" if r"\y" in pattern.lower() else "aabAé \n")
            for _ in range(TEXTS_OF_EACH):
                asked = ("".join(rng.choices(rng.choice(alphabets), k=rng.randrange(12))), pattern, letters)
                theirs = connection.execute(QUESTION, (*REPLACEMENTS, *asked)).fetchone()
                if (found := ours(*asked)) != theirs:
                    wrong.append((len(pattern), asked, found, theirs))
    assert not wrong, "\n".join(map(str, [len(wrong), *sorted(wrong)[:10]]))


def test_the_start_of_a_word_is_never_taken_for_its_end(postgres: Postgres) -> None:
    rng = random.Random(SEED)
    answered = 0
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        for _ in range(PATTERNS):
            pattern = rng.choice((r"\m", r"\M")).join(expression(rng, rng.randrange(2), 0) for _ in range(2))
            asked = ("".join(rng.choices("ab ", k=12)), pattern, "")
            try:
                found = ours(*asked)
            except SqlError as error:
                assert error.sqlstate == "0A000"
            else:
                assert found == connection.execute(QUESTION, (*REPLACEMENTS, *asked)).fetchone(), asked
                answered += 1
    assert answered > PATTERNS // 10


def test_words_are_found_by_what_is_usual_and_blanks_may_stand_before_a_quantifier() -> None:
    assert ours("1 cats", r"\m([a-z]\w*|\d\d)s?\M", "")[0] == ["cats"]
    assert ours("aaa", "a +", "x")[0] == ["aaa"]


def test_classes_have_postgresqls_members_however_often_they_are_repeated(postgres: Postgres) -> None:
    cases = [
        (ASCII[1:], f"[{sign}[:{name}:]]{{1,255}}", letters)
        for name in CLASSES
        for sign in ("", "^")
        for letters in ("", "i")
    ]
    cases += [(text, r"^(\w{1,64})@([\w.]{1,255})$", "") for text in ("jo@a.org", "josé@a.org", "josé@€.org")]
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        for asked in cases:
            assert ours(*asked) == connection.execute(QUESTION, (*REPLACEMENTS, *asked)).fetchone(), asked
