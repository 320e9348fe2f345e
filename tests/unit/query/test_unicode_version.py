"""Text functions give the same results on every version of Python, although each has its own version of Unicode."""

import hashlib

import pytest

from query.functions import texts, trigrams
from query.values.letter_case import folded_case

CHARACTERS = "".join(chr(code) for code in range(1, 0x20000) if not 0xD800 <= code <= 0xDFFF)
"""The first two planes, which hold all characters that have a case or combine."""

FUNCTIONS = {
    "lower": texts.lower,
    "upper": texts.upper,
    "citext": folded_case,
    "initcap": lambda text: texts.initcap("a".join(text)),
    **{form: lambda text, form=form: texts.normalize(text, form) for form in texts.FORMS},
}
RESULTS_OF_PYTHON_3_11 = {
    "NFC": "5869b73568ff",
    "NFD": "ab8d012d84d2",
    "NFKC": "f455957a3412",
    "NFKD": "5e0773d8363e",
    "citext": "6adf98bb9fce",
    "initcap": "b574215fa496",
    "lower": "8e3265095d89",
    "upper": "95e748d038a5",
}


@pytest.mark.parametrize("name", sorted(FUNCTIONS))
def test_all_characters_are_treated_as_in_unicode_14(name):
    assert hashlib.sha256(FUNCTIONS[name](CHARACTERS).encode()).hexdigest()[:12] == RESULTS_OF_PYTHON_3_11[name]


def test_newer_characters_have_no_case_and_no_other_form():
    assert texts.upper("é\u0264") == "É\u0264"  # Unicode 16 gave this old letter a capital
    assert texts.lower("É\ua7cb") == "é\ua7cb"
    assert texts.normalize("e\u0301\U0001ccd6e\u0301", "NFKC") == "é\U0001ccd6é"
    assert texts.is_normalized("\U0001ccd6", "NFKC")
    assert trigrams.similarity("one\U00031350two", "one two") == 1
