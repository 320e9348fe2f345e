"""Detection of Node.js projects: servers, and front ends whose build produces static files."""

from __future__ import annotations

import posixpath
import re
from typing import NamedTuple

from daemon.apps.detection.config_files import read_json, string, table
from daemon.apps.detection.local_data import PRISMA_SCHEMA
from daemon.apps.detection.project import Draft, Project

LOOKED_FOR = "a `start` script or `main` file in package.json, server.js, index.js and app.js"

MAIN_FILES = tuple(
    f"{folder}{stem}.{suffix}"
    for folder in ("", "src/")
    for stem in ("server", "index", "app")
    for suffix in ("js", "mjs", "cjs")
)
SERVERS = {"next": "Next.js", "nuxt": "Nuxt", "@nestjs/core": "NestJS", "express": "Express", "fastify": "Fastify"}
SERVERS |= {"koa": "Koa", "hono": "Hono", "@hapi/hapi": "hapi"}
DRIVERS = ("pg", "postgres", "pg-promise", "pg-boss", "graphile-worker", "pg-listen")
STICKY = ("socket.io", "@nestjs/platform-socket.io", "fastify-socket.io", "engine.io", "sockjs")
LOCK_FILES = {"npm-shrinkwrap.json": "npm", "package-lock.json": "npm", "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn"}

_DEVELOPMENT_SERVER = re.compile(
    r"\b(vite|react-scripts|craco|vue-cli-service|ng serve|parcel|astro|webpack(-dev-server| serve)|docusaurus|"
    r"gatsby|eleventy|npm run (dev|serve|preview))(\s|$)"
)
PATH = re.compile(r"\w[\w.@-]*(/\w[\w.@-]*)*", re.ASCII)


class Builder(NamedTuple):
    """A front-end build tool, and the folder in which it puts the static site that it builds."""

    title: str
    root: str
    spa: bool


BUILDERS = {
    "@sveltejs/adapter-static": Builder("SvelteKit", "build", False),
    "astro": Builder("Astro", "dist", False),
    "@docusaurus/core": Builder("Docusaurus", "build", False),
    "gatsby": Builder("Gatsby", "public", False),
    "@11ty/eleventy": Builder("Eleventy", "_site", False),
    "@angular/cli": Builder("Angular", "dist", True),
    "react-scripts": Builder("Create React App", "build", True),
    "@vue/cli-service": Builder("Vue CLI", "dist", True),
    "vite": Builder("Vite", "dist", True),
    "parcel": Builder("Parcel", "dist", True),
}
"""By package; those that are built on Vite come before it."""

RENDERERS = {
    "@sveltejs/adapter-node": "HOST=127.0.0.1 node build",
    "@astrojs/node": "HOST=127.0.0.1 node dist/server/entry.mjs",
    "nuxt": "HOST=127.0.0.1 node .output/server/index.mjs",
}
"""Packages whose build is a server, with the command that starts it."""


class Package(NamedTuple):
    """The fields of package.json that show how to run a Node.js project: scripts, dependency names and `main`."""

    scripts: dict[str, str]
    names: frozenset[str]  # of dependencies and devDependencies
    main: str


def detect_node(project: Project, draft: Draft) -> None:
    """Fill in the draft for a project with a package.json. It gets no command if none is found."""
    package = read_package(project)
    server = next((title for name, title in SERVERS.items() if name in package.names), "Node.js")
    draft.summary = f"{'an' if server == 'Express' else 'a'} {server} app"
    draft.language = "nodejs"
    manager = package_manager(project)
    if package.names or "workspaces" in read_json(project, "package.json") or manager != "npm":
        draft.choose("install", "package.json", "it lists the Node.js packages")
    if script := next((name for name in ("heroku-postbuild", "build") if name in package.scripts), ""):
        draft.choose("build", f"{manager} run {script}", f"package.json has a {script} script")
    if not draft.given_command:
        _find_command(project, draft, package)
    if "runtime" in draft.choices:
        return
    if server in ("Next.js", "Nuxt"):
        draft.reserve("1Gi", f"{server} renders pages on the server", cpu="0.5", disk="2Gi")
    else:
        draft.reserve("512Mi", "enough for npm and a Node.js server")
    draft.dependencies = package.names
    if driver := draft.driver(DRIVERS):
        draft.add_database(f"the app installs {driver}; it gets DATABASE_URL")
    _add_server_settings(project, draft, package)


def package_manager(project: Project) -> str:
    """Return the tool that installs a package.json on a node: that of the lock file."""
    present = [tool for name, tool in LOCK_FILES.items() if name in project.paths]
    declared = string(read_json(project, "package.json").get("packageManager")).partition("@")[0]
    return declared if declared in present else next(iter(present), "npm")


def with_available_tools(project: Project, command: str) -> str:
    """Replace calls of a package manager that the project has no lock file of, because the node does not fetch it."""

    def replaced(found: re.Match[str]) -> str:
        before, tool, run, word = found.groups("")
        if tool == package_manager(project):
            return found[0]
        if word.strip() in read_package(project).scripts or word == " start" or run:
            return f"{before}npm run{word}"
        return f"{before}npx --yes {tool}{word}"

    return re.sub(r"(^|[;&|{] *+(?:\w+=\S*+ +)*+)(yarn|pnpm)( run)?( [\w:][\w:-]*)?(?![\w./-])", replaced, command)


def _add_server_settings(project: Project, draft: Draft, package: Package) -> None:
    if stateful := next((name for name in STICKY if name in package.names), ""):
        draft.choose("sticky", True, f"{stateful} keeps a visitor's session in one process")
    if "@sveltejs/adapter-node" in package.names:
        why = "SvelteKit otherwise assumes HTTPS, and refuses forms that are sent over HTTP"
        draft.extend("env", {"PROTOCOL_HEADER": "x-forwarded-proto"}, why)
    if re.search(r'provider\s*=\s*"postgres(ql)?"', project.text(PRISMA_SCHEMA)):
        draft.add_database(f"{PRISMA_SCHEMA} uses PostgreSQL; the app gets DATABASE_URL")
    if ".yarnrc.yml" in project.paths and package_manager(project) == "yarn":
        draft.rewrite("command", lambda command: re.sub(r"^npm ", "yarn ", command))  # Plug'n'Play needs Yarn


def _find_command(project: Project, draft: Draft, package: Package) -> None:
    start, is_built = package.scripts.get("start", ""), "build" in draft.choices
    renderer = next((name for name in RENDERERS if name in package.names), "")
    builder = site_builder(project, package)
    is_for_development = bool(is_built and (renderer or builder) and _DEVELOPMENT_SERVER.search(start))
    main = posixpath.normpath(package.main) if PATH.fullmatch(package.main.removeprefix("./")) else ""
    file = project.first(main, f"{main}.js", *MAIN_FILES)
    if "start:prod" in package.scripts:
        draft.choose("command", "npm run start:prod", "package.json has a start:prod script")
    elif start and not is_for_development:
        draft.choose("command", "npm start", "package.json has a start script")
    elif renderer and is_built:
        draft.choose("command", RENDERERS[renderer], f"the build of {renderer} is a server")
    elif builder and is_built and not (file and package.names.intersection(SERVERS)):
        title, usual, spa = BUILDERS[builder]
        draft.summary = f"a static site built by {title}"
        root = named_output(project, builder, package)
        draft.serve_files(root if PATH.fullmatch(root) else usual, f"{title} builds static files", spa=spa)
    elif file and (not has_page(project) or re.search(r"\.listen\(|\bserve\(", project.text(file))):
        draft.choose("command", f"node {file}", "package.json has no start script, and this file exists")


def site_builder(project: Project, package: Package) -> str:
    """Return the key of `BUILDERS` that builds the project's pages, or an empty string."""
    builder = next((name for name in BUILDERS if name in package.names), "")
    return "" if builder == "vite" and ("@sveltejs/kit" in package.names or not has_page(project)) else builder


def has_page(project: Project) -> bool:
    return bool(project.first("index.html", "src/index.html", "public/index.html"))


def named_output(project: Project, builder: str, package: Package) -> str:
    """Return the folder that the build writes, if the configuration shows it without being run; else ""."""
    named = None
    if builder == "@angular/cli":
        named = _angular_output(project)
    elif builder in ("vite", "astro"):
        config = project.text(project.first(*(f"{builder}.config.{end}" for end in ("js", "ts", "mjs", "mts", "cjs"))))
        config = re.sub(r"(?m)^[ \t]*+//.*", "", config)
        flag = re.search(r"--outDir[ =]+(\S+)", package.scripts.get("build", ""))
        key = re.search(r"""\boutDir\s*:\s*(?:(?:path\.)?resolve\(__dirname,\s*)?["'`]([^"'`\n]{1,200})""", config)
        top = re.search(r"""^ {0,4}\t?root\s*:\s*["']([^"'\n]{1,200})""", config, re.MULTILINE)
        found = flag or key
        is_absolute = found is not None and "__dirname" in found[0]
        named = posixpath.join(top[1] if top and not is_absolute else "", found[1] if found else "dist")
    return posixpath.normpath(named) if named else ""


def _angular_output(project: Project) -> str | None:
    for name, settings in table(read_json(project, "angular.json").get("projects")).items():
        build = table(table(table(settings).get("architect")).get("build"))
        path = table(build.get("options")).get("outputPath", f"dist/{name}")
        if build and isinstance(path, str):
            return f"{path}/browser" if str(build.get("builder")).endswith(":application") else path
    return None


def read_package(project: Project) -> Package:
    document = read_json(project, "package.json")
    scripts = {name: text for name, text in table(document.get("scripts")).items() if text and isinstance(text, str)}
    names = frozenset((*table(document.get("dependencies")), *table(document.get("devDependencies"))))
    main = document.get("main")
    return Package(scripts, names, main if isinstance(main, str) else "")
