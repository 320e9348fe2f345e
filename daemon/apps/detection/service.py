"""The settings that render.yaml or app.json give an app, and their translation into manifest keys."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Mapping

from daemon.apps.detection.build_steps import Step, is_repeatable, is_setting, joined, sort_steps, standalone
from daemon.apps.detection.database_steps import MIGRATION
from daemon.apps.detection.manifest_text import volumes_text
from daemon.apps.detection.project import Draft
from daemon.apps.detection.versions import PIN_SYNTAX, VARIABLES, Wish

URL = "DATABASE_URL"
RENDER_URL = "RENDER_EXTERNAL_URL"
COMMAND_CHARACTERS_MAX = 300
VARIABLES_MAX = 90
VALUE_BYTES_MAX = 8192

_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_SET_BY_NODE = re.compile(r"PORT|SECRETS_DIR|PATH|HOME|FREECLOUD_.*")
_SIGNING_KEY = re.compile(r"((DJANGO|FLASK|APP|SESSION|COOKIE|CSRF|JWT|AUTH|NEXTAUTH)_)?SECRET(_KEY(_BASE)?)?")
_DEBUG = re.compile(r"((DJANGO|FLASK|APP)_)?DEBUG")


class Service:
    """One app as the configuration file of another platform describes it. Fields that it does not give are empty."""

    def __init__(self, file: str = "") -> None:
        self.file = file
        self.language = ""  # a key of `versions`, "static", or the platform's name for another runtime
        self.folder = "."  # in which the app starts
        self.is_worker = False
        self.is_private = False  # only other apps connect to it
        self.volume: dict[str, str] = {}  # the keys of a volume in place of its disk
        self.command = ""
        self.command_place = f"from {file}"
        self.build: list[Step] | None = None
        self.release: list[Step] = []
        self.release_line = ""  # the release command of a container, as written
        self.image = ""
        self.dockerfile = ""  # relative to the project, like `context`
        self.context = "."
        self.port = ""  # on which a container listens
        self.postdeploy: list[Step] = []  # the platform runs these once in the app's life
        self.publish = ""  # the folder that a static site serves
        self.spa = False
        self.health_path = ""
        self.has_database = False
        self.database = ""  # its name in the file, if it has one
        self.env: dict[str, str] = {}
        self.generated: list[str] = []
        self.public_keys: list[str] = []  # generated, although the file gives a value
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
        for names in (self.generated, self.public_keys, self.own_host, self.missing):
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
        elif value and _SIGNING_KEY.fullmatch(name):
            self.generated.append(name)
            self.public_keys.append(name)
        elif "\0" in value or len(value.encode(errors="replace")) > VALUE_BYTES_MAX:
            self.missing.append(name)
        elif name != URL or not re.search(r"[@/](localhost|127\.0\.0\.1)\b", value):
            self.env[name] = re.sub(r"^/opt/render/project/src(?=/|$)", ".", value)
        else:
            self.left_out.append(f"the variable {URL} (it names localhost)")

    def leave_to_user(self, title: str, command: str) -> None:
        """Name a command that the platform runs once, and that must not run at every deploy."""
        how = f"with `freecloud apps exec NAME -- sh -c {shlex.quote(command)}`"
        how = how if len(command) <= COMMAND_CHARACTERS_MAX and "\n" not in command else "with `freecloud apps exec`"
        self.left_out.append(f"{title} (if the app still needs it, run it once {how})")


def warn_of_public_key(draft: Draft, name: str) -> None:
    """Warn that a secret key is generated, although the project's files give a value."""
    draft.warnings.append(
        f"{name} is generated, because anyone who can read the project knows the value in its files; to choose one, "
        f"run `freecloud secrets set {name} --app NAME`"
    )


def prepare(draft: Draft, service: Service) -> None:
    """Set the keys on which the detection of a language depends."""
    if URL in service.env or URL in service.generated:
        draft.may_add_database = False
        draft.ignores_database = service.env.get(URL, "").startswith(("sqlite", "file:"))
    if service.has_database:
        draft.add_database(f"{service.file} has a PostgreSQL database")
    if service.volume:
        why = f"the disk of {service.file}; the app has one replica, and stops briefly at each deploy"
        draft.choose("volumes", volumes_text({"disk": service.volume}), why)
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


def apply_postdeploy(draft: Draft, service: Service) -> None:
    """Repeat only the forward migrations of `postdeploy`, and only if the app has no other release command."""
    taken = []
    for step in service.postdeploy:
        if is_repeatable(step) and "release_command" not in draft.choices and "runtime" not in draft.choices:
            taken.append(step)
        elif not is_setting(step):
            service.leave_to_user("a step of postdeploy", joined(standalone([step])))
    if taken:
        draft.choose("release_command", joined(standalone(taken)), f"the migrations of postdeploy in {service.file}")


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
            f"`freecloud apps set {name} env.{hosts[0]}=HOST`"
        )
    _warn_of_unsafe_values(draft, service, known)
    if RENDER_URL in service.missing and RENDER_URL not in known:
        draft.warnings.append(
            f"the app reads its URL from {RENDER_URL}; run `freecloud apps set {name} env.{RENDER_URL}=URL`"
        )
    missing = [variable for variable in service.missing if variable != RENDER_URL]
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


def _warn_of_unsafe_values(draft: Draft, service: Service, known: Collection[str]) -> None:
    for name in service.public_keys:
        if name not in known:
            warn_of_public_key(draft, name)
    for name, value in service.env.items():
        if _DEBUG.fullmatch(name) and value.lower() in ("true", "1", "yes", "on") and name not in known:
            draft.warnings.append(
                f"{service.file} sets {name}={value}, so error pages may show inside visitors the app's code; "
                f"remove it there, or run `freecloud apps unset NAME env.{name}`"
            )
