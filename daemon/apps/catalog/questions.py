"""Reads an entry's questions, and checks the answers. No I/O.

An answer only ever becomes the value of a variable, so no answer can change a manifest or a command.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import cast, get_args

from daemon.documents.catalog import QuestionType
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.manifest.manifest_fields import Section, choice_of, items_of, nearest, text_of
from scheduler.manifest.yaml_nodes import Node, mistake

QUESTIONS_MAX, CHOICES_MAX = 20, 50
CHARACTERS_MAX = 1000
INTEGER_MAX = 10**15

_KEYS = ("name", "prompt", "type", "default", "choices", "min", "max")
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_PATTERNS = {
    "user": re.compile(r"[a-z][a-z0-9_-]{1,29}"),
    "email": re.compile(r"[A-Za-z0-9._%+-]{1,64}@[A-Za-z0-9-]{1,63}(\.[A-Za-z0-9-]{1,63}){0,8}"),
    "integer": re.compile(r"0|-?[1-9][0-9]{0,15}"),
}


@dataclass(frozen=True, slots=True)
class Question:
    """One question of an entry."""

    name: str  # of the variable that gets the answer
    prompt: str
    type: QuestionType = "text"
    default: str | None = None
    choices: tuple[str, ...] = ()
    low: int = 0
    high: int = INTEGER_MAX

    @property
    def expects(self) -> str:
        """The description of a valid answer."""
        return {
            "user": "2 to 30 lowercase letters, digits, hyphens and underscores, starting with a letter",
            "email": "an email address",
            "integer": f"a whole number from {self.low}" + f" to {self.high}" * (self.high < INTEGER_MAX),
            "choice": f"one of {', '.join(self.choices)}",
        }.get(self.type, f"one line of text, with 1 to {CHARACTERS_MAX} characters")

    def accepts(self, answer: str) -> bool:
        if self.type == "choice":
            return answer in self.choices
        if (pattern := _PATTERNS.get(self.type)) is not None:
            return bool(pattern.fullmatch(answer)) and (self.type != "integer" or self.low <= int(answer) <= self.high)
        has_control = re.search("[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]", answer)
        return 0 < len(answer) <= CHARACTERS_MAX and not has_control


def read_questions(node: Node) -> tuple[Question, ...]:
    """Read the list `questions`. Raises ManifestError."""
    questions: dict[str, Question] = {}
    for item in items_of(node, "questions", QUESTIONS_MAX):
        question = _question(Section(item, "questions", _KEYS))
        if questions.setdefault(question.name, question) is not question:
            raise mistake(item, f"two questions have the name {question.name}")
    return tuple(questions.values())


def _question(section: Section) -> Question:
    if not _VARIABLE.fullmatch(name := section.text("name", "")):
        raise mistake(section.node_of("name"), "a question needs a `name`", hint="name a variable, such as ADMIN_USER")
    kind = choice_of(section.node_of("type"), "type", get_args(QuestionType)) if section.has("type") else "text"
    if section.has("choices") != (kind == "choice"):
        raise mistake(section.node, f"the question {name} must have both `type: choice` and `choices`, or neither")
    if kind != "integer" and (section.has("min") or section.has("max")):
        raise mistake(section.node, f"the question {name} has `min` or `max`", hint="add `type: integer`")
    listed = items_of(section.node_of("choices"), "choices", CHOICES_MAX) if kind == "choice" else ()
    question = Question(
        name,
        section.text("prompt", name, bytes_max=200),
        cast("QuestionType", kind),
        section.text("default", "") if section.has("default") else None,
        tuple(text_of(each, "choices", bytes_max=200) for each in listed),
        section.integer("min", 0, -INTEGER_MAX, INTEGER_MAX),
        section.integer("max", INTEGER_MAX, -INTEGER_MAX, INTEGER_MAX),
    )
    if question.default is not None and kind == "secret":
        hint = "for a random value, list it in `generated_secrets`"
        raise mistake(section.node_of("default"), f"the secret {name} cannot have a default", hint=hint)
    if question.default is not None and not question.accepts(question.default):
        raise mistake(section.node_of("default"), f"invalid default for {name}", why=f"expected {question.expects}")
    return question


def check_answers(questions: Sequence[Question], given: Mapping[str, str]) -> None:
    """Raise UsageError for an answer that is wrong, or that belongs to no question."""
    by_name = {each.name: each for each in questions}
    for name, answer in given.items():
        if (question := by_name.get(name)) is None:
            hint = nearest(name, by_name) if by_name else "it has no questions"
            hint = f"did you mean {name.upper()!r}?" if name.upper() in by_name else hint
            raise UsageError(f"the entry has no question {name[:80]!r}", hint=hint, code="catalog.answer")
        if not question.accepts(answer):
            why = f"expected {question.expects}" + f", got {answer[:60]!r}" * (question.type != "secret")
            raise UsageError(f"invalid answer for {name}", why=why, code="catalog.answer")


def complete_answers(
    questions: Sequence[Question], given: Mapping[str, str], answered: Collection[str] = ()
) -> dict[str, str]:
    """Check the answers, and add the defaults of the questions that are not `answered` already."""
    check_answers(questions, given)
    answers = dict(given)
    for question in questions:
        if question.name in given or question.name in answered:
            continue
        if question.default is None:
            what, hint = f"invalid answer for {question.name}", f"add `--set {question.name}=VALUE`"
            raise UsageError(what, why=f"{question.prompt!r} needs an answer", hint=hint, code="catalog.answer")
        answers[question.name] = question.default
    return answers
