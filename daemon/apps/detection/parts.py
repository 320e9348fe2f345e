"""The parts of a project: each folder that lists packages, and whether it is a server, a site or a library."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Mapping
from fnmatch import fnmatchcase
from typing import Literal, NamedTuple

from daemon.apps.detection import go_app, node_app, python_app
from daemon.apps.detection.config_files import at, items, parse_yaml, read_json, string, table
from daemon.apps.detection.entry_points import node_entries, python_entries
from daemon.apps.detection.node_app import Package
from daemon.apps.detection.project import PYTHON_FILES, Draft, Project
from daemon.apps.detection.server_files import private_file
from mesh.errors import UsageError

PARTS_MAX = 40
LISTS = {"package.json": "nodejs", "go.mod": "go"} | dict.fromkeys((*PYTHON_FILES, "Pipfile"), "python")

FRONT_FOLDER = re.compile(r"(?i)(^|[-_./])(client|web|webapp|web-?ui|ui|front)$|front[-_]?end[^/]*$")
BACK_FOLDER = re.compile(r"(?i)(^|[-_./])(server|api|back)$|back[-_]?end[^/]*$")

_FOLDER = re.compile(r"\w[\w.@-]*(/\w[\w.@-]*){0,2}", re.ASCII)
_NO_PART = re.compile(
    r"(?i)(^|/)(docs?|documentation|examples?|samples?|demos?|templates?|fixtures|(\w+[-_])?(tests?|e2e)|__\w+__|"
    r"cypress|playwright|bench(marks?)?|scripts?|tools?|vendor|third[-_]party|dist|build|infra\w*|cdk|"
    r"deploy\w*|terraform|functions|lambdas?|mobile|ios|android|desktop|extension|storybook|[^/]*\{\{[^/]*)(/|$)|"
    r"(^|/)(static(files)?|public|assets|lib|plugins|bower_components)/"
)
_NOT_FOR_A_SERVER = frozenset(("expo", "react-native", "electron", "@tauri-apps/cli", "aws-cdk-lib"))
_LISTENERS = frozenset(
    (*node_app.SERVERS, "elysia", "h3", "restify", "polka", "@apollo/server", "graphql-yoga", "socket.io", "sails")
) - {"next", "nuxt"}
_RENDERERS = frozenset(("next", *node_app.RENDERERS, "@react-router/serve", "@remix-run/serve"))
_BUNDLERS = frozenset(
    ("vite", "webpack", "esbuild", "rollup", "parcel", "tailwindcss", "sass", "postcss", "gulp", "@rsbuild/core")
)
_BUILD_SCRIPT = re.compile(r"(?!.*(watch|dev|test|docs|story|docker|analy))(\w+[:-])?build([:-][\w-]+)?", re.ASCII)

Role = Literal["server", "site", "assets", "library"]


class Site(NamedTuple):
    """The static files that a part consists of once it is built."""

    title: str
    root: str  # relative to the project
    spa: bool


class Part(NamedTuple):
    """A folder of a project with a list of packages, or with a front end that needs none."""

    folder: str
    language: str  # a key of `versions`; "" for plain files
    file: str  # its list, relative to the project
    role: Role
    package: Package = Package({}, frozenset(), "")
    name: str = ""  # in package.json
    site: Site | None = None  # a server may have one too
    workspace: str = ""  # the folder of the workspace that it is a member of
    renders_pages: bool = False
    listener: str = ""  # its dependency that is a web server

    @property
    def builds(self) -> list[str]:
        """The scripts that build it."""
        scripts = self.package.scripts
        usual: list[str] = [name for name in ("heroku-postbuild", "build", "build:prod") if name in scripts]
        others = [
            name for name in scripts if _BUILD_SCRIPT.fullmatch(name) and not re.search(r"-w\b|watch", scripts[name])
        ]
        return usual[:1] or others[:3]

    def is_named_in(self, command: str) -> bool:
        words = [re.escape(word) for word in (self.folder, self.name) if word not in ("", ".")]
        return bool(words and re.search(rf"(?<![\w@:-])({'|'.join(words)})(?![\w:.-])", command))


def has_parts(paths: Collection[str]) -> bool:
    """Return whether a folder without a list of its own is one project, unlike a home directory that holds several."""
    is_project = any(re.fullmatch(r"(?i)readme(\.\w+)?|\.gitignore", path) for path in paths)
    folders = (posixpath.dirname(path) for path in _lists(paths))
    return any(
        is_project or FRONT_FOLDER.search(one) or BACK_FOLDER.search(one) for one in folders if one.count("/") < 2
    )


def find_parts(project: Project) -> list[Part]:
    """List the parts in the project's subfolders. One whose files cannot be parsed is left to its own tools."""
    files = [path for path in _lists(project.paths) if "/" in path]
    project.need(files)
    parts: dict[tuple[str, str], Part] = {}
    for file in files:
        folder, name = posixpath.split(file)
        if (folder, LISTS[name]) not in parts and (part := _read_part(project, folder, LISTS[name], file)):
            parts[folder, LISTS[name]] = part
    folders = {folder for folder, _ in parts}
    for path in sorted(path for path in project.paths if path.endswith("/index.html") and path.count("/") == 1):
        folder = posixpath.dirname(path)
        is_front = FRONT_FOLDER.search(folder) and _FOLDER.fullmatch(folder) and folder not in folders
        is_source = any(one.startswith(f"{folder}/") and one.endswith(("sx", ".ts", ".vue")) for one in project.paths)
        if is_front and not is_source and not private_file(project, folder):
            parts[folder, ""] = Part(folder, "", path, "site", site=Site("plain files", folder, False))
    return list(parts.values())


def top_part(project: Project) -> Part | None:
    """Return the part of the package.json at the top, if there is one."""
    return _read_part(project, ".", "nodejs", "package.json") if "package.json" in project.paths else None


def script_text(scripts: Mapping[str, str], *names: str) -> str:
    """Return the text of some scripts, with that of all the scripts that they run."""
    reached = [when + name for name in names for when in ("pre", "", "post") if when + name in scripts]
    for name in reached:
        is_runner = re.search(r"\b(concurrently|npm-run-all|run-[ps])\b", scripts[name])
        words = r"[\w:*-]+" if is_runner else r"\b(?:npm run|yarn|pnpm|bun)(?: run)? ([\w:-]+)"
        for word in re.findall(words, re.sub(r"\bnpm:", " ", scripts[name][:1000]))[:30]:
            prefix, star, _ = word.partition("*")
            called = (one for one in scripts if one == word or (star and prefix and one.startswith(prefix)))
            reached += [one for one in called if one not in reached and len(reached) < PARTS_MAX]
    return "\n".join(scripts[name][:1000] for name in reached)


def _lists(paths: Iterable[str]) -> list[str]:
    def is_list(path: str) -> bool:
        folder, name = posixpath.split(path)
        return name in LISTS and bool(_FOLDER.fullmatch(folder)) and not _NO_PART.search(folder)

    return sorted(filter(is_list, paths), key=lambda path: (path.count("/"), path))[:PARTS_MAX]


def _read_part(project: Project, folder: str, language: str, file: str) -> Part | None:
    inner = project.within(folder)
    try:
        if language == "nodejs":
            return _node_part(project, inner, folder, file)
        draft = Draft("", False)
        (python_app.detect_python if language == "python" else go_app.detect_go)(inner, draft)
    except UsageError:
        if FRONT_FOLDER.search(folder) or BACK_FOLDER.search(folder):
            raise
        return None
    is_server = draft.is_runnable or (language == "python" and BACK_FOLDER.search(folder) and python_entries(inner))
    return Part(folder, language, file, "server" if is_server else "library")


def _node_part(project: Project, inner: Project, folder: str, file: str) -> Part | None:
    package, document = node_app.read_package(inner), read_json(inner, "package.json")
    if package.names & _NOT_FOR_A_SERVER and not node_app.has_page(inner):
        return None
    name = string(document.get("name"))
    part = Part(folder, "nodejs", file, "library", package, name, workspace=_workspace(project, folder))
    site = _site(inner, folder, package) if part.builds else None
    renders = not site and bool(package.names & _RENDERERS)
    listener = min(_LISTENERS.intersection(table(document.get("dependencies"))), default="")
    has_start = bool({"start", "start:prod"} & package.scripts.keys())
    if site:
        is_server = bool(listener) and any(entry.listens for entry in node_entries(inner))
    else:
        is_server = (renders and bool(part.builds)) or (
            bool(listener or BACK_FOLDER.search(folder))
            and (has_start or any(entry.listens for entry in node_entries(inner)))
        )
    is_front = bool(FRONT_FOLDER.search(folder))
    is_copied = "files" in document and not document.get("private")  # a published package, with its own build
    has_assets = part.builds and (is_front or (package.names & _BUNDLERS and not part.workspace and not is_copied))
    role: Role = "server" if is_server else "site" if site else "assets" if has_assets else "library"
    return part._replace(role=role, site=site, renders_pages=renders, listener=listener)


def _site(inner: Project, folder: str, package: Package) -> Site | None:
    if "next" in package.names:
        config = inner.text(inner.first(*(f"next.config.{end}" for end in ("js", "mjs", "ts"))))
        is_exported = re.search(r"""(?m)^[^/\n]*\boutput\s*:\s*["']export""", config)
        return Site("Next.js", posixpath.normpath(f"{folder}/out"), False) if is_exported else None
    builder = node_app.site_builder(inner, package)
    if not builder or package.names & _RENDERERS:
        return None
    title, usual, spa = node_app.BUILDERS[builder]
    root = posixpath.normpath(posixpath.join(folder, node_app.named_output(inner, builder, package) or usual))
    return Site(title, root if node_app.PATH.fullmatch(root) else posixpath.normpath(f"{folder}/{usual}"), spa)


def _workspace(project: Project, folder: str) -> str:
    """Return the nearest folder above whose workspace has this one as a member, or an empty string."""
    above = folder
    while above != ".":
        above = posixpath.dirname(above) or "."
        outer = project.within(above)
        if "package.json" not in outer.paths:
            continue
        listed = read_json(outer, "package.json").get("workspaces")
        globs = [*items(listed), *items(at(listed, "packages"))]
        if "pnpm-workspace.yaml" in outer.paths:
            place = f"{outer.prefix}pnpm-workspace.yaml"
            globs = items(parse_yaml(outer.text("pnpm-workspace.yaml"), place).get("packages")) or globs
        path = posixpath.relpath(f"/{folder}", f"/{above}")
        found = [glob for glob in map(string, globs[:PARTS_MAX]) if _matches(path, glob.removeprefix("!"))]
        if found and not any(glob.startswith("!") for glob in found):
            return above
    return ""


def _matches(path: str, glob: str) -> bool:
    glob = posixpath.normpath(glob[:100])
    return fnmatchcase(path, glob) and ("**" in glob or path.count("/") == glob.count("/"))
