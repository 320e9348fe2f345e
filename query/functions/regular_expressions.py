"""The `~` operators and `regexp_*` functions, implemented with RE2.

Matching works on UTF-8 bytes with byte offsets, and results are decoded back to text.

Source: PostgreSQL 15, `regexp.c` and `varlena.c` (`replace_text_regexp`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache

from query.context import interrupts
from query.errors import SqlError, unsupported
from query.functions.library import Library, Rows, Scalar
from query.functions.patterns import BRIEF_CHARACTERS, similar_to_regex
from query.functions.regex_groups import Dissection, Span
from query.functions.regex_parts import SHORTER, has_fixed_groups, is_plain
from query.functions.regex_programs import BRIEF_STEPS, Program
from query.functions.regex_syntax import Flags, Translated, translate, with_letters
from query.functions.texts import RESULT_CHARACTERS_MAX, too_long
from query.values.array_form import listed

LIBRARY = Library()

EXPRESSIONS_MAX = 128
"""Kept as compiled; most take a few KiB, and `regex_programs` says how much one may."""


class Expression:
    """A compiled regular expression."""

    def __init__(self, translated: Translated, *, has_groups: bool, has_end: bool = True) -> None:
        whole = translated.whole
        self.groups = translated.groups if has_groups else 0
        is_shortest = whole.prefers == SHORTER
        is_open = has_end and (is_shortest or (self.groups > 0 and not has_fixed_groups(whole)))
        self.to_dissect = whole if is_open and not is_plain(whole) else None  # None: RE2's answer is PostgreSQL's
        self.program = Program(translated, captures=has_groups and self.to_dissect is None, is_longest=not is_shortest)
        self.ignores_case = translated.ignores_case
        self.has_word_edges = translated.has_word_edges

    def search(self, text: bytes, start: int = 0, *, is_ascii: bool | None = None) -> Sequence[Span] | None:
        """The first match from a byte on: its span, and those of its groups. Who searches often says `is_ascii`."""
        if is_ascii is None:
            is_ascii = text.isascii()
        if self.has_word_edges and not is_ascii:
            raise unsupported("a word boundary in a regular expression on non-ASCII text")
        spans = self.program.search(text, start, is_ascii=is_ascii)
        if spans is None or self.to_dissect is None:
            return spans
        return Dissection(text, spans[0], ignores_case=self.ignores_case).spans(self.to_dissect, self.groups)


@lru_cache(EXPRESSIONS_MAX)
def test(pattern: str, letters: str = "") -> Expression:
    """For whether there is a match, which does not depend on how long it is."""
    return Expression(translate(pattern, with_letters(Flags(), letters)), has_groups=False, has_end=False)


_RE2_ONLY = re.compile(r"\\x\{([0-9a-f]+)\}|\\z")


def _for_python(found: re.Match[str]) -> str:
    interrupts.check()
    return f"\\U{int(found[1], 16):08x}" if found[1] else r"\Z"


@lru_cache(EXPRESSIONS_MAX)
def quick_test(pattern: str) -> re.Pattern[str] | None:
    """Python's own engine, which takes a tenth of the time, for expressions that cannot take long; None: others."""
    translated = translate(pattern, Flags())
    if not translated.is_simple or "\\p{" in translated.pattern:
        return None
    if len(pattern) > BRIEF_CHARACTERS:
        interrupts.give_way()
    return re.compile(_RE2_ONLY.sub(_for_python, translated.pattern))


@lru_cache(EXPRESSIONS_MAX)
def finder(pattern: str, letters: str = "", *, has_groups: bool = True) -> Expression:
    """For what matches."""
    return Expression(translate(pattern, with_letters(Flags(), letters)), has_groups=has_groups)


def matches(text: str, pattern: str) -> int:
    if len(text) * len(pattern) <= BRIEF_STEPS and (quick := quick_test(pattern)) is not None:
        return int(quick.search(text) is not None)
    return int(test(pattern).search(text.encode()) is not None)


def matches_ignoring_case(text: str, pattern: str) -> int:
    return int(test(pattern, "i").search(text.encode()) is not None)


for _kind in ("text", "name"):
    LIBRARY.add(f"{_kind}regexeq", Scalar(matches))
    LIBRARY.add(f"{_kind}icregexeq", Scalar(matches_ignoring_case))
    LIBRARY.add(f"{_kind}regexne", Scalar(lambda text, pattern: 1 - matches(text, pattern)))
    LIBRARY.add(f"{_kind}icregexne", Scalar(lambda text, pattern: 1 - matches_ignoring_case(text, pattern)))


def all_matches(expression: Expression, text: bytes, start: int = 0) -> Iterator[Sequence[Span]]:
    """One after the other; an empty one is followed by the next character's."""
    is_ascii = text.isascii()
    while start <= len(text) and (spans := expression.search(text, start, is_ascii=is_ascii)) is not None:
        interrupts.check()
        yield spans
        begin, end = spans[0]
        start = end if end > begin else _next_character(text, end)


def _byte_at(text: str, place: int) -> int:
    """Where a character begins that is counted from 1; behind the text if there is none."""
    return len(text[: place - 1].encode()) + (place > len(text) + 1)


def _next_character(text: bytes, at: int) -> int:
    at += 1
    while at < len(text) and text[at] & 0xC0 == 0x80:
        at += 1
    return at


def _piece(text: bytes, span: Span) -> str | None:
    return None if span[0] < 0 else text[span[0] : span[1]].decode()


def _captured(text: bytes, spans: Sequence[Span]) -> bytes:
    """The groups as an array, or the whole match if there are none."""
    return listed([_piece(text, span) for span in (spans[1:] or spans)])


def _without_global(letters: str, function: str) -> str:
    if "g" in letters:
        hint = "Use the regexp_matches function instead." if function == "regexp_match()" else ""
        raise SqlError("22023", f'{function} does not support the "global" option', hint=hint)
    return letters


@LIBRARY.scalar("textregexsubstr")
def substring(text: str, pattern: str) -> str | None:
    """What matches the first group, or the whole of it."""
    payload = text.encode()
    spans = finder(pattern).search(payload)
    return None if spans is None else _piece(payload, spans[1] if len(spans) > 1 else spans[0])


@LIBRARY.scalar("substring(text,text,text)")
def similar_substring(text: str, pattern: str, escape: str) -> str | None:
    return substring(text, similar_to_regex(pattern, escape))


@LIBRARY.scalar("regexp_match", "regexp_match_no_flags")
def regexp_match(text: str, pattern: str, letters: str = "") -> bytes | None:
    payload = text.encode()
    spans = finder(pattern, _without_global(letters, "regexp_match()")).search(payload)
    return None if spans is None else _captured(payload, spans)


def regexp_matches(text: str, pattern: str, letters: str = "") -> Iterator[tuple[bytes]]:
    payload = text.encode()
    for spans in all_matches(finder(pattern, letters.replace("g", "")), payload):
        yield (_captured(payload, spans),)
        if "g" not in letters:
            return


for _name in ("regexp_matches", "regexp_matches_no_flags"):
    LIBRARY.add(_name, Rows(regexp_matches, ("regexp_matches",)))


def split(text: str, pattern: str, letters: str, function: str) -> Iterator[str]:
    """What stands between matches; empty ones at an end, or right behind another, split nothing."""
    payload = text.encode()
    end = 0
    expression = finder(pattern, _without_global(letters, function), has_groups=False)
    for (begin, after), *_ in all_matches(expression, payload):
        if begin == after and (begin in (0, len(payload)) or begin == end):
            continue
        yield payload[end:begin].decode()
        end = after
    yield payload[end:].decode()


@LIBRARY.scalar("regexp_split_to_array", "regexp_split_to_array_no_flags")
def split_to_array(text: str, pattern: str, letters: str = "") -> bytes:
    return listed(list(split(text, pattern, letters, "regexp_split_to_array()")))


def split_to_table(text: str, pattern: str, letters: str = "") -> Iterator[tuple[str]]:
    return ((piece,) for piece in split(text, pattern, letters, "regexp_split_to_table()"))


for _name in ("regexp_split_to_table", "regexp_split_to_table_no_flags"):
    LIBRARY.add(_name, Rows(split_to_table, ("regexp_split_to_table",)))


# Replacing.

_GROUP = re.compile(r"\\[1-9]")


def _expansion(replacement: str) -> Callable[[bytes, Sequence[Span]], bytes]:
    r"""What a match is replaced by: \1 to \9 are its groups, \& is all of it."""
    parts: list[int | bytes] = []
    characters = iter(replacement)
    for character in interrupts.checked(characters):
        following = next(characters, None) if character == "\\" else None
        if character != "\\":
            parts.append(character.encode())
        elif following is None:
            parts.append(b"\\")
        elif following in "123456789" or following == "&":
            parts.append(0 if following == "&" else int(following))
        else:
            parts.append((following if following == "\\" else "\\" + following).encode())

    def expand(text: bytes, spans: Sequence[Span]) -> bytes:
        found = b""
        for part in interrupts.checked(parts):
            if isinstance(part, bytes):
                found += part
            elif part < len(spans) and spans[part][0] >= 0:
                found += text[spans[part][0] : spans[part][1]]
        return found

    return expand


def replaced(text: str, pattern: str, replacement: str, letters: str, start: int, number: int) -> str:
    """A text with one match replaced, counted from 1, or with all of them, 0."""
    payload = text.encode()
    expand = _expansion(replacement)
    found = []
    end = size = 0
    expression = finder(pattern, letters, has_groups=_GROUP.search(replacement) is not None)
    for count, spans in enumerate(all_matches(expression, payload, _byte_at(text, start)), 1):
        if number and count < number:
            continue
        found.append(payload[end : spans[0][0]] + expand(payload, spans))
        size += len(found[-1])
        if size > RESULT_CHARACTERS_MAX:
            raise too_long()
        end = spans[0][1]
        if number:
            break
    return (b"".join(found) + payload[end:]).decode()


@LIBRARY.scalar("textregexreplace_noopt", "textregexreplace")
def replace(text: str, pattern: str, replacement: str, letters: str = "") -> str:
    if letters[:1].isdigit():
        hint = "If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer "
        hint += "explicitly."
        raise SqlError("22023", f'invalid regular expression option: "{letters[0]}"', hint=hint)
    return replaced(text, pattern, replacement, letters.replace("g", ""), 1, 0 if "g" in letters else 1)


def _at_least(value: int, least: int, name: str) -> int:
    if value < least:
        raise SqlError("22023", f'invalid value for parameter "{name}": {value}')
    return value


@LIBRARY.scalar(*("textregexreplace_extended", "textregexreplace_extended_no_flags", "textregexreplace_extended_no_n"))
def replace_from(
    text: str, pattern: str, replacement: str, start: int, number: int | None = None, letters: str = ""
) -> str:
    _at_least(start, 1, "start")
    if number is None:
        number = 1
    return replaced(text, pattern, replacement, letters.replace("g", ""), start, _at_least(number, 0, "n"))


# What came with PostgreSQL 15, for those who know it from Oracle.


def _from(
    text: str, pattern: str, start: int, letters: str, function: str, group: int = 0
) -> Iterator[tuple[bytes, Sequence[Span]]]:
    _at_least(start, 1, "start")
    expression = finder(pattern, _without_global(letters, function), has_groups=group > 0)
    payload = text.encode()
    return ((payload, spans) for spans in all_matches(expression, payload, _byte_at(text, start)))


def _group(spans: Sequence[Span], group: int) -> Span:
    """One of a match's groups; where there are none the first is all of it."""
    if len(spans) == 1 and group == 1:
        group = 0
    return spans[group] if group < len(spans) else (-1, -1)


@LIBRARY.scalar("regexp_like", "regexp_like_no_flags")
def regexp_like(text: str, pattern: str, letters: str = "") -> int:
    return int(test(pattern, _without_global(letters, "regexp_like()")).search(text.encode()) is not None)


@LIBRARY.scalar("regexp_count", "regexp_count_no_start", "regexp_count_no_flags")
def regexp_count(text: str, pattern: str, start: int = 1, letters: str = "") -> int:
    return sum(1 for _ in _from(text, pattern, start, letters, "regexp_count()"))


@LIBRARY.scalar(
    *("regexp_instr", "regexp_instr_no_start", "regexp_instr_no_n", "regexp_instr_no_endoption"),
    *("regexp_instr_no_flags", "regexp_instr_no_subexpr"),
)
def regexp_instr(
    text: str, pattern: str, start: int = 1, number: int = 1, after: int = 0, letters: str = "", group: int = 0
) -> int:
    """Where a match begins, counted from 1, or the character behind it; 0: there is none."""
    _at_least(start, 1, "start")
    _at_least(number, 1, "n")
    if after not in (0, 1):
        raise SqlError("22023", f'invalid value for parameter "endoption": {after}')
    _at_least(group, 0, "subexpr")
    for count, (payload, spans) in enumerate(_from(text, pattern, start, letters, "regexp_instr()", group), 1):
        if count == number:
            begin, end = _group(spans, group)
            return 0 if begin < 0 else len(payload[: end if after else begin].decode()) + 1
    return 0


@LIBRARY.scalar(
    *("regexp_substr", "regexp_substr_no_start", "regexp_substr_no_n"),
    *("regexp_substr_no_flags", "regexp_substr_no_subexpr"),
)
def regexp_substr(
    text: str, pattern: str, start: int = 1, number: int = 1, letters: str = "", group: int = 0
) -> str | None:
    _at_least(start, 1, "start")
    _at_least(number, 1, "n")
    _at_least(group, 0, "subexpr")
    for count, (payload, spans) in enumerate(_from(text, pattern, start, letters, "regexp_substr()", group), 1):
        if count == number:
            return _piece(payload, _group(spans, group))
    return None
