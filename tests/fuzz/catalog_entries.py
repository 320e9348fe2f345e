"""A user's own catalog entry: its entry.yaml, its app.yaml and a service's cache.yaml, separated by NULs."""

from __future__ import annotations

from daemon.apps.catalog.entry import manifests_for, read_entry
from daemon.apps.catalog.questions import complete_answers
from mesh.errors import UsageError
from scheduler.manifest.manifest_reader import parse as parse_manifest

FILES = ("entry.yaml", "app.yaml", "cache.yaml")
HEAD = b"title: Blog\ndescription: A blog\nversion: '1.2'\n"
APP = b"\0name: blog\ncommand: x\nenv: {USER: a}\ngenerated_secrets: [KEY]\n"
CACHE = b"\0name: blog-cache\ncommand: x\nkind: service\n"
QUESTIONS = (
    *(b"name: A, type: integer, min: 1, max: 9, default: '5'", b"name: A, type: choice, choices: [a], default: a"),
    *(b"name: A, type: user, default: ab", b"name: A, type: email, default: a", b"name: A, default: b", b"name: 1"),
    *(b"name: A, type: secret", b"name: A, type: secret, default: a", b"name: A, type: choice", b"name: A, min: 1"),
    *(b"name: KEY", b"name: A}, {name: A"),
)
SIGN_INS = (b"path: /in, user: USER, password: KEY, note: a", b"path: a", b"user: B", b"password: B")
EXAMPLES = (
    HEAD + b"services: [cache.yaml]\nurl_kind: any" + APP + b"uses: [blog-cache]\ndatabase: blog\n" + CACHE,
    HEAD + b"services: [cache.yaml, cache.yaml]" + APP + CACHE,
    *(HEAD + b"questions: [{%b}]" % each + APP for each in QUESTIONS),
    *(HEAD + b"sign_in: {%b}" % each + APP for each in SIGN_INS),
    *(HEAD + b"homepage: a" + APP, HEAD + APP + b"redis: true", HEAD, b"# a" + APP, b"title: a" + APP),
)
WORDS = (b"\n", b"\0", b": ", b"- ", b"{", b"}", b"[", b"]", b"&a ", b"*a", b'"\\e"', b'"\\ud800"', b"\xff\xfe")
PARSERS = {"daemon/apps/catalog/entry.py": "is_older", "daemon/apps/catalog/questions.py": "check_answers"}


def parse(raw: bytes) -> None:
    """Check that an entry that is accepted has valid manifests under another name, and valid defaults."""
    try:
        entry = read_entry(dict(zip(FILES, raw.split(b"\0"), strict=False)).get, "", is_own=True)
        manifests = manifests_for(entry, "other")
        answers = complete_answers(entry.questions, {})
    except UsageError:
        return
    assert [parse_manifest(text).name for text in manifests.values()] == list(manifests)
    assert all(each.accepts(answers[each.name]) for each in entry.questions)
