"""Makes every command of a Django project use the settings of its server, where manage.py names others."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection

from daemon.apps.detection.other_databases import place_of_other_database
from daemon.apps.detection.project import Draft, Project
from daemon.apps.detection.script_steps import assignments, leaf_steps
from daemon.apps.detection.sources import read_sources

VARIABLE = "DJANGO_SETTINGS_MODULE"
MODULES_MAX = 8

_NAMED = re.compile(rf"""(?m)^[^#\n]*?{VARIABLE}["']\s*+(?P<how>[,\]])[\s=]*+(?:["'](?P<name>[\w.]+)["']\s*+[,)\n])?""")


def use_server_settings(project: Project, inner: Project, draft: Draft, known: Collection[str]) -> None:
    """Set DJANGO_SETTINGS_MODULE, so that migrations, the build and `apps exec` see what the server sees.

    Args:
        inner: The app's folder in the project.
        known: The names of the variables that the app has besides those of the draft.
    """
    if not (called := re.search(r"\S*manage\.py", draft.migration)) or VARIABLE in (*known, *draft.pairs("env")):
        return
    manage = _NAMED.search(inner.text(called[0]) + "\n")
    module, place = _server_settings(project, inner, draft, posixpath.dirname(called[0]))
    if not (module or manage):
        _ask_for_settings(inner, draft, called[0])
    if not module or (manage and manage["name"] == module):
        return
    top = inner.prefix.rstrip("/") or "."
    sources = {inner.prefix + path: text for path, text in read_sources(inner, "python").items()}
    if other := place_of_other_database(project, [top], sources):
        draft.warnings.append(
            f"{called[0]} does not get the server's settings, because {other} names another database server; to "
            f"migrate that one, run `freecloud apps set NAME env.{VARIABLE}={module}`"
        )
        return
    draft.extend("env", {VARIABLE: module}, f"{place} names the server's settings, which {called[0]} must use too")
    is_detected = draft.text("release_command").endswith(draft.migration) and not draft.given_command
    if manage and manage["how"] == "]":  # it overwrites the variable
        draft.migration += f" --settings {module}"
        for key in ("build", "command", "release_command"):
            draft.rewrite(key, lambda text: re.sub(r"manage\.py \w+ --noinput", rf"\g<0> --settings {module}", text))
    # With these settings, the migration reaches the server's database.
    draft.is_migration_inferred = is_detected or "release_command" not in draft.choices
    if is_detected and "database" not in draft.choices:
        command = draft.choices.pop("release_command").value
        draft.warnings.append(
            "the project's migrations are not run, because the app has its own DATABASE_URL; to run them at each "
            f"deploy, use `freecloud apps set NAME 'release_command={command}'`"
        )


def _ask_for_settings(inner: Project, draft: Draft, manage: str) -> None:
    """Warn that the project leaves the choice of its settings to the environment."""
    base = posixpath.dirname(manage)
    files = [path for path in sorted(inner.paths) if re.search(r"(^|/)settings(/[a-z]\w*)?\.py$", path)]
    modules = [_dotted(path, base) for path in files if path.startswith(base)]
    if modules and "execute_from_command_line" in inner.text(manage):
        draft.warnings.append(
            f"{manage} does not name Django's settings; choose among {', '.join(modules[:MODULES_MAX])}, and deploy "
            f"with `--env-file` and a file that sets {VARIABLE}"
        )


def _server_settings(project: Project, inner: Project, draft: Draft, base: str) -> tuple[str, str]:
    """Return the module that the start command or the WSGI or ASGI file names without a condition, and that place."""
    steps = leaf_steps(project, ".", draft.text("command"))
    command = " ".join(step.text for step in steps)
    option = re.search(r"--settings[ =]([\w.]+)", steps[-1].text)
    if module := assignments(steps).get(VARIABLE) or (option and option[1]):
        return module, "the start command"
    if "runserver" in command:
        return "", ""
    files = sorted(path for path in inner.paths if re.fullmatch(r"(.*/)?[aw]sgi\.py", path) and path.startswith(base))
    named = [path for path in files if re.search(rf"\s[\"']?{re.escape(_dotted(path, base))}\b", command)]
    path = next(iter(named or [path for path in files if path.endswith("wsgi.py")]), "")
    found = list(_NAMED.finditer(inner.text(path) + "\n"))
    is_plain = len(found) == 1 and not found[0][0][0].isspace()
    return (found[0]["name"] or "", path) if is_plain else ("", "")


def _dotted(path: str, base: str) -> str:
    return path.removeprefix(base).strip("/").removesuffix(".py").replace("/", ".")
