"""Reading of render.yaml, the Blueprint file of Render.

Source: Render's Blueprint YAML Reference.
"""

from __future__ import annotations

import posixpath
import re
from typing import Any

from daemon.apps.detection.build_steps import Step, joined, read_steps
from daemon.apps.detection.config_files import items, merged, parse_yaml, string
from daemon.apps.detection.container_app import RENDER_RUNTIMES
from daemon.apps.detection.project import Project, inner_folder, mistake
from daemon.apps.detection.service import URL, Service
from mesh.errors import UsageError

FILES = ("render.yaml", "render.yml")
ENTRIES_MAX = 200
PROJECT_FOLDER = "/opt/render/project/src"

LANGUAGES = {"python": "python", "python3": "python", "node": "nodejs", "nodejs": "nodejs", "golang": "go"}
DATABASE_PARTS = {"connectionString": URL, "connectionPoolString": URL, "host": "FREECLOUD_DB_HOST"}
DATABASE_PARTS |= {"port": "FREECLOUD_DB_PORT", "database": "FREECLOUD_DB_NAME", "user": "FREECLOUD_DB_USER"}
DATABASE_PARTS |= {"password": "FREECLOUD_DB_PASSWORD"}

READ_KEYS = (
    "type", "name", "runtime", "env", "rootDir", "buildCommand", "startCommand", "preDeployCommand", "envVars",
    "healthCheckPath", "staticPublishPath", "publishPath", "routes", "initialDeployHook",
)  # fmt: skip
ACCOUNT_KEYS = (
    "plan", "region", "repo", "branch", "autoDeploy", "autoDeployTrigger", "buildFilter", "previews", "previewPlan",
    "pullRequestPreviewsEnabled",
)  # fmt: skip
"""Keys about billing and about when Render deploys. They do not change how an app runs."""

ADVICE = {
    "disk": "files there are lost with the replica; use `volumes:` in app.yaml",
    "numInstances": "use `replicas:` in app.yaml",
    "scaling": "use `autoscale:` in app.yaml",
    "domains": "use `domains:` in app.yaml",
    "maxShutdownDelaySeconds": "use `stop:` in app.yaml",
}

_FIXED_PORT = re.compile(
    r"""(\s(?:--(?:server\.)?port|-p)[ =]|(?<![/@])(?:0\.0\.0\.0|\[::\]):|"""
    r"""\s(?:-[blS]|--(?:bind|listen|http|http-socket|addr|address)|runserver)[ =]["']?(?:tcp://)?[\w.*]*:)\d{4,5}\b(?!')"""
)
_SERVERS = (
    r"gunicorn|uvicorn|hypercorn|daphne|granian|uwsgi|waitress-serve|flask\b[^;&|\n]* run|fastapi|streamlit|"
    r"manage\.py runserver|next|nuxt|vite|serve|http-server",
    r"python[\d.]*|node|npm|npx|yarn|pnpm|go run|\./[\w./-]+",
    r"\A[\w./-]+(?=[^;&|\n]*\Z)",
)
"""The programs that may be a start command's server: known ones, those that run the app's code, or a lone one."""


class Blueprint:
    """The services of a project's render.yaml.

    Args:
        containers: Whether to read the services with `runtime: docker` or `runtime: image` as containers.

    Raises:
        UsageError: The file is not valid YAML.
    """

    def __init__(self, project: Project, *, containers: bool = False) -> None:
        self._project = project
        self._containers = containers
        self.file = project.first(*FILES)
        top = parse_yaml(project.text(self.file), self.file) if self.file else {}
        projects = _entries(top, "projects")
        environments = [one for each in projects for one in _entries(each, "environments")]
        chosen = sorted(environments, key=lambda one: not string(one.get("name")).lower().startswith("prod"))[:1]
        scopes = [top, merged(top.get("ungrouped")), *projects, *chosen]
        self._services, self._databases, self._groups = (
            [entry for scope in scopes for entry in _entries(scope, key)][:ENTRIES_MAX]
            for key in ("services", "databases", "envVarGroups")
        )
        self._other_environments = [_name(one) for one in environments if one is not chosen[0]]
        if top.get("services") and not self._services:
            line = project.text(self.file).partition("services:")[0].count("\n") + 1
            raise mistake(self.file, line, "services must be a list of mappings", "start each with `- type: web`")
        self.apps: dict[str, dict[str, Any]] = {}
        """The services that can become apps, by process type. The main one is first, and is `web` or `worker`."""
        for entry in sorted(filter(self._is_app, self._services), key=_rank):
            own = re.sub(r"[^a-z0-9_]+", "-", _name(entry).lower())[:30].strip("-")
            kind = own if self.apps else "worker" if _type(entry) == "worker" else "web"
            self.apps[kind if kind not in (*self.apps, "", "release") else f"service{len(self.apps) + 1}"] = entry

    def service(self, process: str) -> Service:
        """Return the settings of one of `apps`."""
        entry, service = self.apps[process], Service(self.file)
        runtime = _runtime(entry)
        service.language = LANGUAGES.get(runtime, runtime)
        service.is_worker = _type(entry) == "worker" and runtime != "static"
        service.is_private = _type(entry) == "pserv" and runtime != "static"
        service.folder = self._folder(".", string(entry.get("rootDir")).strip("/"), "rootDir")
        if not any(path.startswith(f"{service.folder}/") for path in self._project.all_paths) and service.folder != ".":
            why = f"rootDir of service {_name(entry)} in {self.file} names it"
            raise UsageError(f"the project has no folder {service.folder}", why=why, code="detect.unknown")
        is_container = self._containers and runtime in RENDER_RUNTIMES
        if runtime == "docker" and not is_container:
            service.left_out.append(
                "the Docker image (the app is built from its source; --dockerfile builds the image)"
            )
        elif not is_container:
            self._read_commands(entry, service)
        if re.fullmatch(r"/[!-~]{0,1000}", path := string(entry.get("healthCheckPath"))):
            service.health_path = path
        service.database = used = self._read_variables(entry, service)
        if is_container:
            self._read_container(entry, service)
        if hook := _command(entry, "initialDeployHook"):
            service.leave_to_user("initialDeployHook", joined([Step(service.folder, hook)]))
        for key in entry:
            if key == "disk" and runtime != "static":
                _read_disk(merged(entry[key]), service, is_container=is_container)
            elif key not in (*READ_KEYS, *ACCOUNT_KEYS, *["image"] * is_container) and not key.startswith("docker"):
                service.left_out.append(key[:60] + (f" ({ADVICE[key]})" if key in ADVICE else ""))
        service.left_out += [f"the database {_name(one)}" for one in self._databases if _name(one) != used]
        service.left_out += self.other_parts()
        return service

    def is_container(self, process: str) -> bool:
        return process in self.apps and _runtime(self.apps[process]) in RENDER_RUNTIMES

    def first_user(self, database: str) -> str:
        """Return the first of `apps` that uses a database. It gets the database, and the others share it."""
        return next(kind for kind, one in self.apps.items() if self._read_variables(one, Service()) == database)

    def other_parts(self) -> list[str]:
        """Name the services and environments that cannot become apps."""
        parts = [f"the environment {name}" for name in self._other_environments]
        for entry in self._services:
            if _type(entry) == "cron":
                parts.append(f"the cron job {_name(entry)} (use `cron:` in app.yaml)")
            elif not self._is_app(entry):
                parts.append(f"the {_type(entry)[:30]} service {_name(entry)}")
        return parts

    def _is_app(self, entry: dict[str, Any]) -> bool:
        types = ("web", "worker", "static", "static_site", "pserv")
        return _type(entry) in types and (self._containers or _runtime(entry) != "image")

    def _folder(self, base: str, path: str, key: str) -> str:
        if folder := inner_folder(base, path or "."):
            return folder
        line = self._project.text(self.file).partition(key)[0].count("\n") + 1
        raise mistake(self.file, line, f"{key} must be a relative path inside the project")

    def _read_container(self, entry: dict[str, Any], service: Service) -> None:
        service.command = _command(entry, "dockerCommand")
        service.release_line = _command(entry, "preDeployCommand")
        ports = [string(one.get("value")) for one in _entries(entry, "envVars") if one.get("key") == "PORT"]
        if ports and re.fullmatch("[1-9][0-9]{0,4}", ports[-1]):
            service.port = ports[-1]
            service.left_out = [part for part in service.left_out if not part.startswith("the variable PORT ")]
        if _runtime(entry) == "docker":
            path = string(entry.get("dockerfilePath")) or "Dockerfile"
            service.dockerfile = self._folder(service.folder, path, "dockerfilePath")
            service.context = self._folder(service.folder, string(entry.get("dockerContext")), "dockerContext")
            return
        service.image = string(merged(entry.get("image")).get("url"))
        if not service.image:
            line = self._project.text(self.file).partition("image")[0].count("\n") + 1
            raise mistake(self.file, line, f"service {_name(entry)} names no image", "add `image: {url: REF}`")
        if "creds" in merged(entry.get("image")):
            service.left_out.append("the image's credentials (run `freecloud registry login HOST`)")

    def _read_commands(self, entry: dict[str, Any], service: Service) -> None:
        root = service.folder
        if "buildCommand" in entry:
            service.build = read_steps(self._project, root, _command(entry, "buildCommand"))
        service.release = read_steps(self._project, root, _command(entry, "preDeployCommand"))
        if service.language == "static":
            published = string(entry.get("staticPublishPath") or entry.get("publishPath"))
            service.publish = self._folder(root, published.strip("/") or ".", "staticPublishPath") if published else ""
            for route in _entries(entry, "routes"):
                if (route.get("type"), route.get("source"), route.get("destination")) == (
                    "rewrite",
                    "/*",
                    "/index.html",
                ):
                    service.spa = True
                else:
                    service.left_out.append(f"the route {string(route.get('source'))[:60]}")
            return
        command = _command(entry, "startCommand")
        if (moved := re.match(r"cd +([\w./][\w./-]*) *(?:&&|;|\n)\s*", command)) and inner_folder(root, moved[1]):
            service.folder, command = inner_folder(root, moved[1]), command[moved.end() :]
        service.command = command if service.is_worker else _on_given_port(command)

    def _read_variables(self, entry: dict[str, Any], service: Service) -> str:
        """Read envVars, in which the service's own variables override those of groups. Return the database's name."""
        own, variables, database = _entries(entry, "envVars"), [], ""
        groups = {_name(group): group for group in self._groups}
        for name in dict.fromkeys(string(one.get("fromGroup")) for one in own if "fromGroup" in one):
            variables += _entries(groups.get(name, {}), "envVars")
            if name not in groups:
                service.left_out.append(f"the variables of the group {name[:60]} (deploy with --env-file)")
        for variable in [*variables[:ENTRIES_MAX], *(one for one in own if "fromGroup" not in one)]:
            name = string(variable.get("key"))
            if not service.admits(name):
                continue
            source, other = merged(variable.get("fromDatabase")), merged(variable.get("fromService"))
            part = DATABASE_PARTS.get(string(source.get("property")))
            is_host = other.get("property") == "host" or other.get("envVarKey") == "RENDER_EXTERNAL_HOSTNAME"
            if string(variable.get("generateValue")).lower() in ("true", "yes", "on"):
                service.generated.append(name)
            elif part and database in ("", _name(source)):
                service.from_database[name], service.has_database, database = part, True, _name(source)
            elif is_host and name != URL and _name(other) == _name(entry):
                service.own_host.append(name)
            elif isinstance(value := variable.get("value"), str):
                service.set(name, value)
            else:
                service.missing.append(name)
        return database


def _entries(scope: dict[str, Any], key: str) -> list[dict[str, Any]]:
    return [entry for entry in map(merged, items(scope.get(key))[:ENTRIES_MAX]) if entry]


def _name(entry: dict[str, Any]) -> str:
    return string(entry.get("name"))[:60] or "without a name"


def _type(entry: dict[str, Any]) -> str:
    return string(entry.get("type")).lower() or "web"


def _runtime(entry: dict[str, Any]) -> str:
    return "static" if _type(entry).startswith("static") else string(entry.get("runtime") or entry.get("env")).lower()


def _command(entry: dict[str, Any], key: str) -> str:
    command = string(entry.get(key))
    return "" if command in ("null", "~") else command


def _read_disk(disk: dict[str, Any], service: Service, *, is_container: bool) -> None:
    """Take a disk as a volume. That of a process app must be mounted in the project's folder."""
    mount, size = posixpath.normpath(string(disk.get("mountPath")) or "/"), string(disk.get("sizeGB"))
    in_project = rf"{PROJECT_FOLDER}/(\w[\w./ -]{{0,200}}|\.\w[\w./ -]{{0,200}})"
    if inside := re.fullmatch(r"(/[\w.][\w./ -]{0,200})" if is_container else in_project, mount, re.ASCII):
        service.volume = {"path": inside[1]} | ({"size": f"{size}G"} if re.fullmatch("[1-9][0-9]{0,3}", size) else {})
    else:
        service.left_out.append(
            f"the disk at {mount[:100]} (a volume is a folder in the project; make the app use one such as data/, and "
            "run `freecloud apps set NAME 'volumes={data: {path: data}}'`)"
        )


def _rank(entry: dict[str, Any]) -> tuple[bool, ...]:
    kind, runtime = _type(entry), _runtime(entry)
    return runtime == "image", kind == "pserv", kind == "worker", runtime == "static", runtime == "docker"


def _on_given_port(command: str) -> str:
    """Make a server listen on $PORT. Render finds the port that an app has opened, so commands often fix one."""
    command = re.sub(r"(?<![\w-])PORT=\d{4,5}\b(?!')", "PORT=$PORT", command)
    calls = (list(re.finditer(rf"(?<![^\s;&|(/])(?:{names})(?=\s|$)(?:\\\n|[^;&|\n])*", command)) for names in _SERVERS)
    server = next((found[-1] for found in calls if found), None)
    if server and not re.search(r"(?<!PORT=)\$\{?PORT\b", command):
        command = command[: server.start()] + _FIXED_PORT.sub(r"\1$PORT", server[0]) + command[server.end() :]
    if "PORT" not in command and re.search(r"(^|[;&] *|-m |run )(uvicorn|flask run|fastapi run)\b[^;&|\n]*$", command):
        return f"{command} --port $PORT"
    return command
