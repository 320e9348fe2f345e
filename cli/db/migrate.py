"""`freecloud db migrate`: apply a folder's pending SQL migration files, in the order of the numbers in their names.

Each file runs in one transaction that first records the file's name. A migration is therefore applied at most once,
even by concurrent commands, and an interrupted command can be repeated. A file's own BEGIN and COMMIT are skipped,
because they could record a half-applied migration as done.
"""

from __future__ import annotations

import argparse
import hashlib
import io
import re
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.db.dialects import takes_dialect, translated
from cli.db.history import save_before
from cli.db.scripts import statements_in
from cli.db.statements import add_extension_hint, carry_out, mistake_at, position_of
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from mesh.text_files import text_of

if TYPE_CHECKING:
    from cli.documents import MigrationStep

DONE = "freecloud_migrations"
"""The table of what was done, made in the first schema of the search path."""

CREATE = f"CREATE TABLE IF NOT EXISTS {DONE} (name text PRIMARY KEY, checksum text NOT NULL, done_at timestamptz)"
ASK = f"SELECT name, checksum FROM {DONE} ORDER BY done_at, name"  # noqa: S608 (a constant)
IS_OURS = f"SELECT 1 FROM pg_class WHERE oid = to_regclass('{DONE}') AND pg_get_userbyid(relowner) = current_user"  # noqa: S608
NUMBER_DIGITS_MAX = 255  # the longest file name
REASON_CHARS_MAX = 100
TAKEN = "sql.23505"

VERSION_PART = re.compile(r"(?<=[0-9])(?:\.(?=[0-9])|_(?=[0-9][0-9._]*__))")
"""The separator within a version such as 1.1, or Flyway's V1_1__."""

WAY_BACK = re.compile(r"^--[ \t]*(?:migrate:|\+goose[ \t]+|\+migrate[ \t]+)down\b", re.I | re.M)
"""Behind this, files of dbmate, goose and sql-migrate undo what they have done."""


@dataclass(frozen=True, slots=True)
class Step:
    name: str
    text: str

    @property
    def checksum(self) -> str:
        return hashlib.sha256(self.text.encode()).hexdigest()


def configure(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "folder", metavar="DIR", type=Path, help="folder of .sql files, applied in the order of their numbers"
    )
    takes_dialect(parser)
    parser.add_argument(
        "--plan", "--dry-run", action="store_true", help="list pending migrations without applying them"
    )


def run(options: argparse.Namespace) -> int:
    steps = steps_in(options.folder)
    if not options.plan:
        _make_table(options)
    left = left_of(steps, _done(options))
    scripts = [as_one_transaction(step.name, translated(step.text, options.dialect)) for step in left]
    if left and not options.plan:
        save_before(options, f"before the migration {left[0].name}"[:REASON_CHARS_MAX])
    for step, (begin, text) in zip(left, scripts, strict=True):
        if not options.plan:
            _do(options, step, begin, text)
        told: MigrationStep = {"name": step.name, "checksum": step.checksum, "done": not options.plan}
        if options.json:
            output.result(told)
        else:
            output.line(step.name, mark="pending" if options.plan else "applied", colour="green")
    if not left and not options.json:
        output.note(f"nothing to do: {output.count(len(steps), 'migration')} already applied")
    return 0


def steps_in(folder: Path) -> list[Step]:
    """Its steps in their order.

    Raises:
        UsageError: There are none, or one is no text.
    """
    # On Windows, glob and the order of paths ignore case; every client must see the same files in the same order.
    names = sorted((path.name for path in folder.glob("*.sql") if path.name.endswith(".sql")), key=order_of)
    found = [Step(name, _text_of(folder / name)) for name in names]
    if not found:
        raise UsageError(
            f"no .sql files in {folder}", hint="add files whose names sort in order, such as 001_guests.sql"
        )
    return found


def order_of(name: str) -> tuple[str, str]:
    """Return a sort key that compares numbers by their value: 2 precedes 10, and V1__a precedes V1.1__b and V1_2__c."""
    padded = re.sub(r"[0-9]+", lambda digits: digits[0].zfill(NUMBER_DIGITS_MAX), name)
    return VERSION_PART.sub("~", padded), name  # a tilde sorts after the other ASCII characters


def _text_of(path: Path) -> str:
    """Read a migration. Its checksum covers this text, so it does not depend on the encoding or the line endings."""
    return text_of(path.read_bytes(), str(path)).replace("\r\n", "\n").replace("\r", "\n")


def left_of(steps: list[Step], done: dict[str, str]) -> list[Step]:
    """What is still to be done.

    Args:
        done: The checksums of what was, by name, in the order in which they were applied.

    Raises:
        ConflictError: The folder is not the one that the database was made with.
        MissingError: A step that was done is not there any more.
        UsageError: One is what other programs keep for going back.
    """
    names = {step.name for step in steps}
    if gone := [name for name in done if name not in names]:
        raise MissingError(f"migration {gone[0]} was applied but is missing from the folder", hint="restore the file")
    for step in steps:
        if done.get(step.name, step.checksum) != step.checksum:
            hint = "restore the original file and put the change in a new migration"
            raise ConflictError(f"migration {step.name} was changed after it was applied", hint=hint)
    left = [step for step in steps if step.name not in done]
    for step in left:
        if step.name.endswith(".down.sql") or WAY_BACK.search(step.text):
            why = "every statement in the folder is run"
            raise UsageError(f"{step.name} contains a down migration", why=why, hint="move it to another folder")
    last = max(done, key=order_of, default="")
    late = [step.name for step in left if order_of(step.name) < order_of(last)]
    if list(done) != sorted(done, key=order_of):  # version 0.3.0 applied them in text order, and may have left some
        late = [name for name in late if name < max(done)]
    if late:
        why = f"{last} is already applied"
        raise ConflictError(
            f"migration {late[0]} is out of order", why=why, hint="rename it to sort after the applied migrations"
        )
    return left


def as_one_transaction(name: str, text: str) -> tuple[str, str]:
    """The BEGIN for a step, and its text with blanks for its own BEGIN and COMMIT: all else keeps its place.

    Raises:
        UsageError: It would mean something else as one transaction.
    """
    statements = list(statements_in(io.StringIO(text)))
    why = "each migration runs as one transaction"
    if any(each.rolls_back for each in statements):
        raise UsageError(f"{name} contains ROLLBACK", why=why, hint="use SAVEPOINT and ROLLBACK TO")
    modes = {each.modes for each in statements if each.begins and each.modes}
    if len(modes) > 1:
        raise UsageError(f"{name} uses several transaction modes", why=why, hint="split it into separate files")
    kept = (" " * len(each.text) if each.begins or each.commits else each.text for each in statements)
    return " ".join(("BEGIN", *next(iter(modes), ()))), "".join(kept)


def _make_table(options: argparse.Namespace) -> None:
    if carry_out(options, IS_OURS):  # a step may have put another schema before its own: all would be done again
        return
    try:
        carry_out(options, CREATE)
    except FreecloudError as error:
        if error.stable_code not in ("sql.42P07", TAKEN):  # IF NOT EXISTS misses one that another run is creating
            raise


def _done(options: argparse.Namespace) -> dict[str, str]:
    try:
        return {str(name): str(checksum) for name, checksum in carry_out(options, ASK)}
    except FreecloudError as error:
        if options.plan and error.stable_code == "sql.42P01":  # it was never run here
            return {}
        raise


def _do(options: argparse.Namespace, step: Step, begin: str, text: str) -> None:
    name = step.name.replace("'", "''")
    before = f"{begin}; INSERT INTO {DONE} VALUES ('{name}', '{step.checksum}', now()); "  # noqa: S608 (quoted)
    try:
        carry_out(options, f"{before}{text}\n; COMMIT")
    except FreecloudError as error:
        if error.stable_code == TAKEN and step.name in error.why:
            raise ConflictError(
                f"another client is applying {step.name}", hint="try again when it has finished"
            ) from error
        add_extension_hint(error, options)
        output.note(f"in {step.name}:")
        if not options.dialect and (position := position_of(error)) > len(before):
            output.block(mistake_at(step.text, position - len(before)))
        raise
