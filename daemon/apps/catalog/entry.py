"""Reads a catalog entry from its files, and gives its apps the names of an installation. No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from daemon.apps.catalog.questions import Question, read_questions
from mesh.dataclass import dataclass
from mesh.errors import ManifestError, UsageError
from mesh.text_files import decode_text
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import APP_NAME, Installed, Manifest
from scheduler.manifest.manifest_fields import Section, choice_of, items_of, text_of
from scheduler.manifest.manifest_reader import TEXT_BYTES_MAX, parse
from scheduler.manifest.yaml_nodes import mistake, read_tree

DESCRIPTION_FILE, MANIFEST_FILE = "entry.yaml", "app.yaml"
SERVICES_MAX = 8
NAME_CHARACTERS_MAX = 40

_KEYS = ("title", "description", "version", "homepage", "license", "services", "questions", "sign_in", "url_kind")
_URL_KINDS = ("any", "root", "https")
_SIGN_IN_KEYS = ("path", "user", "password", "note")

Read = Callable[[str], bytes | None]
"""Returns the content of one of the entry's files, or None if there is no such file."""


@dataclass(frozen=True, slots=True)
class EntryApp:
    """One app of an entry."""

    text: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class Entry:
    """A program that can be installed."""

    record: Installed  # for an installation with the entry's own name
    description: str
    homepage: str
    license: str
    questions: tuple[Question, ...]
    apps: tuple[EntryApp, ...]  # in the order of their deploys; the main app is the last

    @property
    def name(self) -> str:
        return self.record.entry


def read_entry(read: Read, digest: str, *, is_own: bool) -> Entry:
    """Read an entry. Raises UsageError, which names the file and the line of a mistake."""
    description = _text(read, DESCRIPTION_FILE)
    main = _app(read, MANIFEST_FILE)
    if not re.search(r"(?m)^\s*[^#\s]", description):
        hint = "`title`, `description` and `version` are required"
        raise UsageError(f"{DESCRIPTION_FILE} is empty", hint=hint, code="catalog.entry")
    with _mistakes_in(DESCRIPTION_FILE):
        top = Section(read_tree(description), "", _KEYS)
        if missing := [key for key in ("title", "description", "version") if not _line(top, key).strip()]:
            raise mistake(top.node, f"`{missing[0]}` is required")
        if not re.fullmatch(r"(https?://\S+)?", homepage := _line(top, "homepage")):
            raise mistake(top.node_of("homepage"), "homepage must be an http or https URL")
        questions = read_questions(top.node_of("questions")) if top.has("questions") else ()
        _check_variables(top, questions, main.manifest)
        listed = items_of(top.node_of("services"), "services", SERVICES_MAX) if top.has("services") else ()
        files = [text_of(each, "services", bytes_max=200) for each in listed]
        name, sign_in = main.manifest.name, _sign_in(top, questions, main.manifest)
        url_kind = choice_of(top.node_of("url_kind"), "url_kind", _URL_KINDS) if top.has("url_kind") else "root"
        title, version = _line(top, "title", 60), _line(top, "version", 60)
        record = Installed(name, name, title, version, digest, is_own, *sign_in, url_kind)
        texts = _line(top, "description"), homepage, _line(top, "license", 60)
    services = [_app(read, file) for file in files]
    names = [each.manifest.name for each in services]
    for file, service in zip(files, names, strict=True):
        if not service.startswith(f"{name}-") or names.count(service) > 1:
            what = f"{file}: a service needs a name of its own that begins with {name}-"
            raise UsageError(what, code="catalog.entry")
    return Entry(record, *texts, questions, (*services, main))


def _line(section: Section, key: str, bytes_max: int = 300) -> str:
    """Read a text for display. A folded YAML text ends with a line break."""
    return " ".join(section.text(key, "", bytes_max=bytes_max).split())


def _check_variables(top: Section, questions: tuple[Question, ...], manifest: Manifest) -> None:
    for question in questions:
        is_secret = question.name in (*manifest.secrets, *manifest.generated_secrets)
        if is_secret or (question.type == "secret" and question.name in dict(manifest.env)):
            what = (
                f"{question.name} cannot be both a question and a {'secret' if is_secret else 'variable'} in app.yaml"
            )
            raise mistake(top.node_of("questions"), what)


def _sign_in(top: Section, questions: tuple[Question, ...], manifest: Manifest) -> tuple[str, str, str, str]:
    if not top.has("sign_in"):
        return "/", "", "", ""
    section = Section(top.node_of("sign_in"), "sign_in", _SIGN_IN_KEYS)
    path, user, password = section.text("path", "/", bytes_max=200), _line(section, "user"), _line(section, "password")
    if not re.fullmatch(r"/[!-~]*", path):
        raise mistake(section.node_of("path"), "sign_in.path must begin with / and have no spaces")
    if user and user not in {*dict(manifest.env), *(each.name for each in questions if each.type != "secret")}:
        raise mistake(section.node_of("user"), "sign_in.user must name a question, or a variable in `env`")
    if password and password not in manifest.generated_secrets:
        raise mistake(section.node_of("password"), "sign_in.password must name one of the app's `generated_secrets`")
    return path, user, password, _line(section, "note", 500)


def _app(read: Read, file: str) -> EntryApp:
    text = _text(read, file)
    with _mistakes_in(file):
        manifest = parse(text)
    container = manifest.container
    refused = {
        "source": manifest.source not in (".", "./"),
        "project": container and container.project,
        "processes": manifest.processes,
        **dict(manifest.servers),
        "mounts": container and container.mounts,
    }
    if key := next((key for key, is_used in refused.items() if is_used), ""):
        raise UsageError(f"{file}: an entry cannot use `{key}`", code="catalog.entry")
    return EntryApp(text, manifest)


def _text(read: Read, file: str) -> str:
    if (content := read(file)) is None:
        hint = "`freecloud catalog show NAME --export DIR` writes an example"
        raise UsageError(f"the entry has no file {file}", hint=hint, code="catalog.entry")
    if len(content) > TEXT_BYTES_MAX:
        raise UsageError(f"{file} is larger than {TEXT_BYTES_MAX >> 10} KiB", code="catalog.entry")
    try:
        return decode_text(content)
    except ValueError as error:
        raise UsageError(f"cannot read {file}", why=str(error), code="catalog.entry") from error


@contextmanager
def _mistakes_in(file: str) -> Iterator[None]:
    try:
        yield
    except ManifestError as error:
        what = f"{file}:{error.line}:{error.column}: {error.what}"
        raise UsageError(what, why=error.why, hint=error.hint, code="catalog.entry") from error


def manifests_for(entry: Entry, name: str) -> dict[str, str]:
    """Return the app.yaml of each app of an installation by the app's name, in the order of their deploys."""
    names = {each.manifest.name: name + each.manifest.name.removeprefix(entry.name) for each in entry.apps}
    limit = NAME_CHARACTERS_MAX - max(map(len, names)) + len(entry.name)
    if not re.fullmatch(APP_NAME, name) or len(name) > limit:
        why = f"use at most {limit} lowercase letters, digits and hyphens, starting and ending with a letter or digit"
        raise UsageError(f"invalid name {name[:60]!r}", why=why, code="catalog.name")
    texts = {}
    for app in entry.apps:
        flat, uses = flatten(app.text), app.manifest.network.uses
        if uses:
            flat["uses"] = json.dumps({host: names.get(used, used) for host, used in uses})
        if flat.get("database") in names:
            flat["database"] = names[flat["database"]]
        texts[names[app.manifest.name]] = unflatten(names[app.manifest.name], flat)
    return texts


def is_older(version: str, other: str) -> bool:
    """Compare two versions by their numbers."""
    first, second = ([int(number) for number in re.findall(r"[0-9]+", each)] for each in (version, other))
    return first < second
