"""The catalog's entries, and the programs that were installed from them."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from daemon.documents.projects import ProjectLine

QuestionType = Literal["text", "user", "email", "integer", "choice", "secret"]


class CatalogQuestion(TypedDict):
    """A question that an entry asks before it is installed."""

    name: str  # The variable that gets the answer; the key in a request's `answers`
    prompt: str  # The question, as a label
    type: QuestionType  # A secret is stored as a secret of the app, and any other answer as a setting
    default: str | None  # Null if an answer is required
    choices: list[str]  # Empty unless the type is choice
    expects: str  # Describes a valid answer, such as "an email address"


class CatalogEntry(TypedDict):
    """A program that can be installed."""

    name: str  # Entry name, which is also the default name of its app
    title: str  # The program's own name
    description: str  # One sentence
    version: str  # Version of the program
    homepage: str  # URL of the program's site; may be empty
    license: str  # The program's license; may be empty
    needs: list[str]  # What it takes from the mesh, such as "a volume" or "a PostgreSQL database"
    questions: list[CatalogQuestion]  # In the order of asking


class CatalogEntryFiles(CatalogEntry):
    """An entry with the files that it consists of."""

    files: dict[str, str]  # Text by relative path


class SignIn(TypedDict):
    """The way in to an installed program."""

    url: str | None  # Its sign-in page; null if it has no URL
    user: str | None  # The administrator's user name; null if it asks for none
    has_password: bool  # Whether a password was generated for it
    note: str  # Further instructions; may be empty


class Installation(TypedDict):
    """A program that was installed from an entry. It is a project of the same name."""

    name: str  # Name of the project, and of its main app
    entry: str  # Entry name
    title: str  # The program's own name
    version: str  # Installed version
    is_own: bool  # Whether the entry came from a user's folder
    update: str | None  # The version that an update would install; null if this node has no newer entry
    apps: list[str]  # Names of its apps, sorted
    urls: list[str]  # URLs of the main app at which the program works, preferred one first
    url_note: str  # How other devices can reach it, unless the first URL works for them; else empty
    sign_in: SignIn  # How to sign in
    node_loss: list[str]  # What the loss of its node would cost, one sentence each


class Catalog(TypedDict):
    """The entries that the responding node has, and the mesh's installations."""

    entries: list[CatalogEntry]  # Sorted by name
    installations: list[Installation]  # Sorted by name


class InstallationPassword(TypedDict):
    """The administrator's password of an installed program."""

    name: str  # Installation name
    user: str | None  # The administrator's user name; null if the program asks for none
    password: str  # The generated password. A change that is made inside the program does not show here.


class CatalogUpdate(TypedDict):
    """A preview of an installation's update."""

    name: str  # Installation name
    title: str  # The program's own name
    old_version: str  # Installed version
    new_version: str  # The entry's version
    is_current: bool  # Whether the installation already runs this entry, so that the update would do nothing
    changes: list[str]  # The settings that the entry changes, one line each
    kept: list[str]  # Keys of the owner's settings, which stay
    saved: list[str]  # The volumes and databases that are saved first
    not_saved: list[str]  # Its data that is not saved, and that a rollback therefore leaves as it is
    questions: list[CatalogQuestion]  # New questions, which have no answer yet
    detached: NotRequired[list[str]]  # Data that would be left behind, one sentence each; it needs `detach_data`


class CatalogLine(ProjectLine):
    """One progress line of an install or an update. The last line has the outcome."""

    installation: NotRequired[Installation]  # Only in the last line, if the program is installed
