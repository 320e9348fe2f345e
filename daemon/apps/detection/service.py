"""The settings that render.yaml or app.json give an app, and their translation into manifest keys."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from daemon.apps.detection.build_steps import MIGRATION, Step, joined, sort_steps
from daemon.apps.detection.project import Draft
from daemon.apps.detection.versions import PIN_SYNTAX, VARIABLES, Wish

URL = "DATABASE_URL"
VARIABLES_MAX = 90
VALUE_BYTES_MAX = 8192

_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_SET_BY_NODE = re.compile(r"PORT|SECRETS_DIR|PATH|HOME|FREECLOUD_.*")


class Service:
    """One app as the configuration file of another platform describes it. Fields that it does not give are empty."""

    def __init__(self, file: str = "") -> None:
        self.file = file
        self.language = ""  # a key of `versions`, "static", or the platform's name for another runtime
        self.folder = "."  # in which the app starts
        self.is_worker = False
        self.command = ""
        self.command_place = f"from {file}"
        self.build: list[Step] | None = None
        self.release: list[Step] = []
        self.publish = ""  # the folder that a static site serves
        self.spa = False
        self.health_path = ""
        self.has_database = False
        self.env: dict[str, str] = {}
        self.generated: list[str] = []
        self.from_database: dict[str, str] = {}  # by name, the node's variable that has the value
        self.own_host: list[str] = []  # variables that hold the app's host name
        self.missing: list[str] = []  # variables that the user must set
        self.versions: dict[str, Wish] = {}
        self.left_out: list[str] = []
        self.notes: list[str] = []  # further warnings

    def admits(self, name: str) -> bool:
        """Make room for a variable, replacing an earlier one of that name. Record why if it cannot be set."""
        self.env.pop(name, None)
        self.from_database.pop(name, None)
        for names in (self.generated, self.own_host, self.missing):
            names[:] = [other for other in names if other != name]
        if not _VARIABLE.fullmatch(name):
            self.left_out.append(f"the variable {name[:60]!r} (invalid name)")
        elif _SET_BY_NODE.fullmatch(name):
            self.left_out.append(f"the variable {name} (the node sets it)")
        elif len(self.env) + len(self.generated) + len(self.from_database) + len(self.own_host) >= VARIABLES_MAX:
            self.missing.append(name)
        else:
            return True
        return False

    def set(self, name: str, value: str) -> None:
        """Set a variable that `admits` accepted."""
        if language := VARIABLES.get(name):
            self.versions[language] = Wish(value.strip(), f"{name} in {self.file}", PIN_SYNTAX[language])
        elif "\0" in value or len(value.encode(errors="replace")) > VALUE_BYTES_MAX:
            self.missing.append(name)
        elif name != URL or not re.search(r"[@/](localhost|127\.0\.0\.1)\b", value):
            self.env[name] = re.sub(r"^/opt/render/project/src(?=/|$)", ".", value)
        else:
            self.left_out.append(f"the variable {URL} (it names localhost)")


def prepare(draft: Draft, service: Service) -> None:
    """Set the keys on which the detection of a language depends."""
    if URL in service.env or URL in service.generated:
        draft.may_add_database = False
        draft.ignores_database = service.env.get(URL, "").startswith(("sqlite", "file:"))
    if service.has_database:
        draft.add_database(f"{service.file} has a PostgreSQL database")
    draft.extend("env", service.env, f"from {service.file}")
    draft.extend("generated_secrets", service.generated, f"{service.file} asks for random values")


def apply_commands(draft: Draft, service: Service) -> None:
    """Replace the detected build and release command with those of the service."""
    build, moved = sort_steps(draft, service.build or [])
    if service.build is not None:
        draft.choices.pop("build", None)
    if build:
        draft.choose("build", joined(build), f"from {service.file}")
    if release := list(dict.fromkeys([*moved, *service.release])):
        why = f"from {service.file}" + "; a build cannot reach the database" * bool(moved)
        if (earlier := draft.text("release_command")) and not MIGRATION.search(joined(release)):
            release.insert(0, Step(".", f"({earlier})" if earlier.startswith("cd ") else earlier))
        draft.choose("release_command", joined(release), why)


def apply_health_path(draft: Draft, service: Service, sources: Mapping[str, str]) -> None:
    """Use the health path unless the source does not seem to serve it, because a 404 would fail the deploy."""
    word = service.health_path.partition("?")[0].strip("/").rpartition("/")[2]
    if not service.health_path or service.is_worker:
        return
    route = re.compile(rf"""[/"'^]{re.escape(word)}/?["'`$]""")
    if not word or not sources or any(f"/{word}/" in path or route.search(text) for path, text in sources.items()):
        draft.choose("health", {"path": service.health_path, "timeout": "5s"}, f"from {service.file}")
    else:
        service.left_out.append(
            f"healthCheckPath (found no route for {service.health_path}; use `health:` in app.yaml)"
        )


def apply_variables(draft: Draft, service: Service, known: Collection[str]) -> None:
    """Add the variables that depend on the app's name or database, and name everything that is left out.

    Args:
        known: The names of the variables that the app already has as secrets.
    """
    name = draft.text("name")
    if hosts := [variable for variable in service.own_host if variable not in draft.pairs("env")]:
        draft.extend("env", dict.fromkeys(hosts, f"{name}.localhost"), "the host name is the app's local one")
    if hosts and hosts[0] not in known:
        draft.warnings.append(
            f"the app reads its host name from {hosts[0]}, which is {name}.localhost; for another, run "
            f"`freecloud secrets set --app {name} {hosts[0]}=HOST`"
        )
    missing = [*service.missing]
    exports = []
    for variable, source in service.from_database.items():
        if "database" not in draft.choices and (source != URL or variable == URL):
            missing.append(variable)
        elif variable != source and variable not in known:
            exports.append(f'{variable}="${source}"')
    for key in ("build", "command", "release_command") if exports else ():
        draft.rewrite(key, lambda command: f"export {' '.join(exports)}; {command}")
    given = {*known, *draft.names("generated_secrets"), *[URL] * draft.has_database}
    if missing := [variable for variable in missing if variable not in given]:
        draft.warnings.append(
            f"{service.file or 'the project'} gives no value for {', '.join(missing)}; set a value with "
            f"`freecloud secrets set {missing[0]} --app {name}`, or deploy with --env-file"
        )
    draft.warnings += service.notes
    if service.left_out:
        draft.warnings.append(
            f"these parts of {service.file} are left out: {'; '.join(dict.fromkeys(service.left_out))}"
        )
