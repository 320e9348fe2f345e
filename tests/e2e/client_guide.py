"""The examples of docs/guides/sdks.md."""

import re
from pathlib import Path

_SDKS, _OTHERS = (Path(__file__).parents[2] / "docs/guides/sdks.md").read_text().split("\n## Other languages\n")


def sdk_examples(language: str) -> str:
    """Return the examples of one SDK as one program."""
    return _program(_SDKS, language)


def other_example(language: str) -> str:
    return _program(_OTHERS, language)


def _program(text: str, language: str) -> str:
    return "".join(re.findall(rf"(?s)```{language}\n(.*?)```", text))
