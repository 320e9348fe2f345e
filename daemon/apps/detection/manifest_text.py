"""Writing of a detected manifest as YAML, with the reason for each key as a comment."""

from __future__ import annotations

import re
from collections.abc import Mapping

from daemon.apps.detection.project import Choice, Value
from scheduler.manifest.masking import masked_setting, masked_text
from scheduler.manifest.yaml_writer import flow_list, flow_mapping, quoted

ORDER = (
    "name", "kind", "image", "dockerfile", "port", "runtime", "versions", "packages", "install", "also_install",
    "build", "root", "spa", "command", "listen", "release_command", "database", "server_variables", "volumes", "env",
    "generated_secrets", "url_variable", "sticky", "health", "rollout", "resources", "processes",
)  # fmt: skip

SUGGESTIONS = {
    "replicas": "2",
    "domains": "[www.example.com]",
    "health": "{path: /health}",
    "database": "true  # a SQL database at DATABASE_URL",
    "bucket": "uploads  # S3 storage, with the AWS_* variables set",
    "secrets": "[API_KEY]  # set it with `freecloud secrets set API_KEY`",
}

RULES_COMMENT = "# detection rules 6"
"""Part of the stored format: version 0.3.0 reads a detected manifest without it as that of its oldest rules."""

_NOT_FOLLOWED = ("listen", "kind", "image", "dockerfile")
_PLAIN = re.compile(r"(?!(?:null|true|false|yes|no|on|off)$)[a-z](?:[\w ./$&=@()'-]|:(?=\S))*(?<! )", re.I | re.ASCII)
_PLAIN_ITEM = re.compile(r"(?!null$)[a-z0-9_./][a-z0-9_./-]*", re.I | re.ASCII)
_PART = re.compile(r"(mongodb|mysql)\.password")  # of `server_variables`


class Written(str):
    """A value that is already written as YAML."""


def volumes_text(volumes: Mapping[str, dict[str, str]]) -> Written:
    return Written(flow_mapping((_item(name), yaml_of(keys)) for name, keys in volumes.items()))


def ordered(choices: Mapping[str, Choice]) -> list[tuple[str, Choice]]:
    return [(key, choices[key]) for key in ORDER if key in choices]


def manifest_text(choices: Mapping[str, Choice]) -> str:
    lines = ["# Deploy with `freecloud deploy`.", RULES_COMMENT, ""]
    if "command" in choices and not any(key in choices for key in _NOT_FOLLOWED):
        choices = {**choices, "listen": Choice("auto", "if the app ignores $PORT, serve the port that it chooses")}
    for key, (value, reason) in ordered(choices):
        lines += [f"# {_escaped(reason)}", f"{key}: {yaml_of(value)}"]
    if "install" in choices or "also_install" in choices:
        lines += ["# a node takes a newer Python or Node.js if a dependency needs one", "raise_versions: true"]
    unfit: tuple[str, ...] = ("domains", "health") if "kind" in choices else ()
    unfit += ("health", "database", "bucket", "secrets") if "runtime" in choices else ()
    unfit += ("replicas",) if "volumes" in choices else ()
    lines += ["", "# Other keys that you may want:"]
    lines += [f"# {key}: {example}" for key, example in SUGGESTIONS.items() if key not in (*choices, *unfit)]
    return "\n".join(lines) + "\n"


def yaml_of(value: Value) -> str:
    """Write a value on one line, with quotes unless YAML certainly reads it as the same text without them."""
    if isinstance(value, dict):
        return flow_mapping((_item(key), _item(text)) for key, text in value.items())
    if isinstance(value, list):
        return flow_list(map(_item, value))
    if isinstance(value, bool):
        return str(value).lower()
    return value if isinstance(value, Written) or _PLAIN.fullmatch(value) else _escaped(quoted(value))


def shown(value: Value) -> str:
    """Write a value for a terminal or a log, without the passwords that a project's variables may contain."""
    if isinstance(value, dict):
        value = {
            name: text if _PART.fullmatch(text) else masked_setting(f"env.{name}", text) for name, text in value.items()
        }
    elif isinstance(value, str) and (masked := masked_text(value)) != value:
        value = masked
    return yaml_of(value)


def _item(text: str) -> str:
    return text if _PLAIN_ITEM.fullmatch(text) else _escaped(quoted(text))


def _escaped(text: str) -> str:
    """Escape the characters that would end a comment, or that a terminal would interpret."""
    return "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in text)
