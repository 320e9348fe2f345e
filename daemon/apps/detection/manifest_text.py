"""Writing of a detected manifest as YAML, with the reason for each key as a comment."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from daemon.apps.detection.project import Choice, Value

ORDER = (
    "name", "kind", "runtime", "install", "build", "root", "spa", "command", "release_command", "database", "env",
    "resources",
)  # fmt: skip

SUGGESTIONS = {
    "replicas": "2",
    "domains": "[www.example.com]",
    "health": "{path: /health}",
    "database": "true  # a SQL database at DATABASE_URL",
    "bucket": "uploads  # S3 storage, with the AWS_* variables set",
    "secrets": "[API_KEY]  # set it with `freecloud secrets set API_KEY`",
}

_PLAIN = re.compile(r"(?!(?:null|true|false|yes|no|on|off)$)[a-z](?:[\w ./$&=@()'-]|:(?=\S))*(?<! )", re.I | re.ASCII)


def ordered(choices: Mapping[str, Choice]) -> list[tuple[str, Choice]]:
    return [(key, choices[key]) for key in ORDER if key in choices]


def manifest_text(choices: Mapping[str, Choice]) -> str:
    lines = ["# Deploy with `freecloud deploy`.", ""]
    for key, (value, reason) in ordered(choices):
        lines += [f"# {reason}", f"{key}: {yaml_of(value)}"]
    unfit: tuple[str, ...] = ("domains", "health") if "kind" in choices else ()
    unfit += ("health", "database", "bucket", "secrets") if "runtime" in choices else ()
    lines += ["", "# Other keys that you may want:"]
    lines += [f"# {key}: {example}" for key, example in SUGGESTIONS.items() if key not in (*choices, *unfit)]
    return "\n".join(lines) + "\n"


def yaml_of(value: Value) -> str:
    """Write a value on one line, with quotes unless YAML certainly reads it as the same text without them."""
    if isinstance(value, dict):
        items = (
            f"{key}: {text if re.fullmatch(r'[A-Za-z0-9./-]+', text) else json.dumps(text)}"
            for key, text in value.items()
        )
        return "{" + ", ".join(items) + "}"
    return value if isinstance(value, str) and _PLAIN.fullmatch(value) else json.dumps(value, ensure_ascii=False)
