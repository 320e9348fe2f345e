"""The generated part of docs/reference/cli.md: every command and option, read from the argument parsers."""

from __future__ import annotations

import argparse
from collections import Counter

from cli.main import all_parsers
from cli.parsing import flags_of

SHARED_BY = 5
"""An option with the same help in this many commands is described once, at the top of the page."""

REPEATED = (
    "A flag that takes one value, or a `KEY=VALUE`, is refused if it is given twice with different values. The values "
    "of a repeatable flag add up, as do those of a list such as `--inside ADDRESS[,...]`."
)


def commands() -> str:
    """Render the shared options, then one section per top-level command."""
    parsers = [
        (words, parser) for words, parser in all_parsers() if "--json" in flags_of(parser) and parser.description
    ]
    uses = Counter(_entry(action) for _, parser in parsers for action in _visible(parser) if action.option_strings)
    shared = [entry for entry, count in uses.items() if count >= SHARED_BY]
    general = [entry for entry in shared if uses[entry] > len(parsers) / 2]
    lines = ["", "## Shared options", "", REPEATED, "", "Most commands accept these:", "", *general]
    lines += ["", "These apply where a synopsis lists them:", "", *(entry for entry in shared if entry not in general)]
    section = ""
    for words, parser in parsers:
        if words[0] != section:
            section = words[0]
            lines += ["", f"## {section}"]
        actions = [action for action in _visible(parser) if _entry(action) not in general]
        actions.sort(key=lambda action: bool(action.option_strings))
        synopsis = " ".join(["freecloud", *words, *map(_usage, actions)])
        lines += ["", f"**`{synopsis}`**", "", _sentence(parser.description or "")]
        if own := [_entry(action) for action in actions if action.help and _entry(action) not in shared]:
            lines += ["", *own]
    return "\n".join(lines)


def _visible(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    return [action for action in parser._actions if action.dest != "help" and action.help != argparse.SUPPRESS]


def _value(action: argparse.Action) -> str:
    """Return the placeholder for an argument's value, or "" for a switch."""
    if action.nargs == 0:
        return ""
    if action.choices and not action.metavar:
        return "|".join(map(str, action.choices))
    return str(action.metavar or action.dest.upper())


def _usage(action: argparse.Action) -> str:
    """Return an argument as a synopsis shows it. Argparse's own usage text varies with the terminal and Python."""
    if action.option_strings:
        text = f"{action.option_strings[0]} {_value(action)}".strip()
        return text if action.required else f"[{text}]"
    text = _value(action) + ("..." if action.nargs in ("*", "+", argparse.REMAINDER) else "")
    return f"[{text}]" if action.nargs in ("?", "*") else text


def _entry(action: argparse.Action) -> str:
    names = ", ".join(f"`{name}`" for name in action.option_strings or [_value(action)])
    return f"- {names}: {(action.help or '') % vars(action)}"


def _sentence(text: str) -> str:
    text = " ".join(text.split())
    return text[:1].upper() + text[1:].rstrip(".") + "."
