"""Get a backup's passphrase from a file, a variable or a prompt."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from cli import output
from cli.providers import prompts
from mesh.errors import UsageError
from mesh.text_files import read_text

VARIABLE = "FREECLOUD_BACKUP_PASSPHRASE"
CHARS_MIN, CHARS_MAX = 12, 1024


def add_flag(parser: argparse.ArgumentParser) -> None:
    summary = f"read the passphrase from this file instead of {VARIABLE} or a prompt"
    parser.add_argument("--passphrase-file", metavar="FILE", help=summary)


def existing(options: argparse.Namespace) -> str:
    return _given(options) or _asked("Backup passphrase:")


def new(options: argparse.Namespace) -> str:
    """Return the passphrase for a new archive. A prompt asks twice."""
    if given := _given(options):
        return _checked(given)
    output.note(f"Choose a passphrase of at least {CHARS_MIN} characters. The backup cannot be restored without it.")
    passphrase = _checked(_asked("New backup passphrase:"))
    if _asked("Repeat it:") != passphrase:
        raise UsageError("the passphrases differ")
    return passphrase


def _given(options: argparse.Namespace) -> str:
    """Return the passphrase in the file or the variable, or "" if a prompt is needed and possible."""
    if options.passphrase_file is not None:
        if not (passphrase := _stripped(read_text(Path(options.passphrase_file), 4 * CHARS_MAX))):
            raise UsageError(f"{options.passphrase_file} has no passphrase")
        return passphrase
    passphrase = _stripped(os.environ.get(VARIABLE, ""))
    if not passphrase and not prompts.can_ask():
        hint = f"set {VARIABLE}, or pass --passphrase-file"
        raise UsageError("a backup passphrase is needed", why="there is no terminal", hint=hint)
    return passphrase


def _asked(question: str) -> str:
    return _stripped(prompts.ask_secret(question))


def _stripped(text: str) -> str:
    """Drop the byte order mark and the surrounding whitespace that editors add."""
    return text.removeprefix("\ufeff").strip()


def _checked(passphrase: str) -> str:
    if "\n" in passphrase or "\r" in passphrase:
        raise UsageError("the backup passphrase has several lines", why="it could not be typed at a prompt")
    if not CHARS_MIN <= len(passphrase) <= CHARS_MAX:
        raise UsageError(
            f"the backup passphrase is too {'short' if len(passphrase) < CHARS_MIN else 'long'}",
            why=f"it must have {CHARS_MIN} to {CHARS_MAX} characters",
            hint="use several unrelated words, or a password manager",
            code="backup.weak-passphrase",
        )
    return passphrase
