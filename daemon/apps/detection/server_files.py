"""Finds server-side code or data in a folder that looks like a static site, so that it is not published by mistake."""

from __future__ import annotations

import re

from daemon.apps.detection import python_app
from daemon.apps.detection.project import Draft, Project

OTHER_LANGUAGES = ("Gemfile", "go.mod", "composer.json", "Cargo.toml", "pom.xml", "build.gradle", "Pipfile")
SCRIPTS_MAX = 20

_PRIVATE = re.compile(
    r"server\.[cm]?[jt]s|(?!thumbs\.db$).*\.(py|php|rb|go|java|jsp|aspx?|cgi|pl|db|sqlite[\w-]*|sql|pem|key|p12|pfx)",
    re.IGNORECASE | re.DOTALL,
)
_SCRIPT = re.compile(r"([^/]+/)?(server|index|app|main)\.[cm]?[jt]s")
_IMPORT = r"""(?:require\(|from)\s*["'](?:node:)?(?:{})["']"""
_NODE_HTTP = re.compile(_IMPORT.format("https?"))
_FRAMEWORK = re.compile(_IMPORT.format("express|fastify|koa|hono|@hapi/hapi"))


def private_file(project: Project, root: str) -> str:
    """Return a file of server-side code or data that a static site with this root would serve, if there is one."""
    prefix = "" if root == "." else f"{root}/"
    below = (path.removeprefix(prefix) for path in project.all_paths if path.startswith(prefix))
    visible = (path for path in below if "/." not in f"/{path}")  # the file server hides the others
    served = sorted(visible, key=lambda path: (path.count("/"), path))
    for path in served:
        if (name := path.rpartition("/")[2]) in OTHER_LANGUAGES or _PRIVATE.fullmatch(name):
            return prefix + path
    scripts = [prefix + path for path in served if _SCRIPT.fullmatch(path)][:SCRIPTS_MAX]
    project.need(scripts)
    return next((path for path in scripts if _is_server(project.text(path))), "")


def plain_server(project: Project, database: bool) -> Draft | None:
    """Find a script that reads PORT and uses no framework, so that it runs without a list of packages."""
    draft = Draft("", database)
    python_app.detect_python(project, draft)
    if draft.summary == "a Python app" and draft.is_runnable:  # a framework has a summary of its own
        return draft
    for path in sorted(path for path in project.paths if _SCRIPT.fullmatch(path) and re.fullmatch(r"\w+\.\w?js", path)):
        text = project.text(path)
        if _is_server(text) and "process.env.PORT" in text and not _FRAMEWORK.search(text):
            draft = Draft("", database)
            draft.summary, draft.language = "a Node.js app", "nodejs"
            draft.choose("command", f"node {path}", f"{path} reads PORT")
            draft.reserve("256Mi", "enough for a small Node.js server")
            return draft
    return None


def _is_server(script: str) -> bool:
    """Tell a Node.js server from a browser script of the same name."""
    return bool(_FRAMEWORK.search(script) or (_NODE_HTTP.search(script) and ".listen(" in script))
