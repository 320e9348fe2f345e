"""Detection of Python apps: Django, Flask, FastAPI and their relatives, Streamlit, and plain scripts."""

from __future__ import annotations

import re
from typing import NamedTuple

from daemon.apps.detection.main_block import table_calls
from daemon.apps.detection.platform_settings import RENDER_HOST, database_parts, read_platform_settings
from daemon.apps.detection.project import Choice, Draft, Project
from daemon.apps.detection.python_packages import Packages, read_packages, workspace_members
from daemon.apps.detection.sources import read_sources

LOOKED_FOR = "manage.py, a Flask or FastAPI object in files such as app.py and main.py, and a script that reads PORT"

SOURCES_MAX = 30
STEMS = ("wsgi", "asgi", "app", "main", "application", "server", "api", "run", "index", "streamlit_app", "__init__")
"""Usual names of the module that creates the app, most specific first."""

NOT_THE_APP = re.compile(r"(^|/)(tests?|docs?|examples?|migrations|scripts|setup|conftest|test_\w*)(/|\.py$)")
FRAMEWORKS = {"Flask": "wsgi", "Bottle": "wsgi", "FastAPI": "asgi", "Starlette": "asgi", "Quart": "asgi"}
FRAMEWORKS |= {"Litestar": "asgi"}
DRIVERS = (
    "psycopg", "psycopg2", "psycopg2-binary", "psycopg-binary", "asyncpg", "pg8000",
    "procrastinate", "pgqueuer", "langchain-postgres", "llama-index-vector-stores-postgres",
)  # fmt: skip
"""The drivers for PostgreSQL, then the packages that bring their own."""
LARGE = ("torch", "tensorflow", "transformers", "spacy", "pandas", "scipy", "scikit-learn", "streamlit", "gradio")
STICKY = ("flask-socketio", "python-socketio", "streamlit", "gradio", "nicegui")

_CLASSES = "|".join(FRAMEWORKS)
_ASSIGNED = r"^(\w++) *+(?::[^=\n]{1,80})?= *+"
_OBJECT = re.compile(rf"{_ASSIGNED}(?:\w++\.)?({_CLASSES})\(", re.MULTILINE)
_FACTORY_NAME = r"(?:create|make|get|build|init)_app(?:lication)?"
_FROM_FACTORY = re.compile(rf"{_ASSIGNED}(?:\w++\.)?{_FACTORY_NAME}\(", re.MULTILINE)
_FACTORY = re.compile(rf"^def ({_FACTORY_NAME})\(", re.MULTILINE)
_CREATED = re.compile(rf"\b({_CLASSES})\(")
_DEBUG_OBJECT = re.compile(rf"^[^#\n]{{0,200}}\b(?:{_CLASSES})\([^()#]{{0,500}}\bdebug *= *True\b", re.MULTILINE)
_REQUIRED_KEY = re.compile(
    r"""^SECRET_KEY *= *[\w.]++[(\[]["'](\w+)["'](?:, *["']{2})?[)\]]""", re.MULTILINE | re.ASCII
)
_MODULE_PATH = re.compile(r"(?:[\w-]+/)*[\w-]+\.py", re.ASCII)
_OLD_GUNICORN = re.compile(r"\s*+gunicorn(?:\[[^\]]*\])? *+(?:[=~<]=|[~^<])? *+(?:19|20)\b", re.IGNORECASE)
"""Versions before 21 import pkg_resources, which setuptools has dropped in version 82."""

GUNICORN = "gunicorn {} --bind 127.0.0.1:$PORT --workers 2 --threads 4"
DEBUG_PAGES = "inside visitors get debug pages with the app's code and settings, and others get a plain error"
LISTEN = "--host 127.0.0.1 --port $PORT"


class Entry(NamedTuple):
    """A Python web app's entry point: the file, and the variable or factory function that gives the app object."""

    path: str
    name: str  # of the variable or the function
    framework: str
    is_factory: bool = False


def detect_python(project: Project, draft: Draft) -> None:
    """Fill in the draft for a Python project. It gets no command if none is found."""
    packages = read_packages(project, draft.requirements)
    draft.summary, draft.language, draft.dependencies = "a Python app", "python", packages.names
    if packages.file and packages.file != "Pipfile":
        draft.choose("install", packages.file, "it lists the Python packages")
    draft.reserve("256Mi", "enough for a small Python app")
    manage = min(filter(_is_manage_py, project.paths), key=lambda path: (path.count("/"), path), default="")
    if manage and (not packages.names or any("django" in name or name == "wagtail" for name in packages.names)):
        _django(project, draft, packages, manage)
    else:
        if driver := draft.driver(DRIVERS):
            draft.add_database(f"the app installs {driver}; it gets DATABASE_URL")
        if not draft.given_command:
            _find_command(project, draft, packages)
    if draft.given_command:
        _check_given_command(draft, packages)
    if any(map(_OLD_GUNICORN.match, packages.lines)) and "setuptools" not in packages.names:
        draft.setup.append(Choice("pip install 'setuptools<82'", "this version of gunicorn needs its pkg_resources"))
    if packages.file == "Pipfile":
        locked = "--ignore-pipfile" if "Pipfile.lock" in project.paths else "--skip-lock"
        draft.setup.append(
            Choice(f"pip install pipenv && pipenv install {locked}", "Pipfile lists the Python packages")
        )
    if stateful := next((name for name in STICKY if name in packages.names), ""):
        draft.choose("sticky", True, f"{stateful} keeps a visitor's session in one process")
    if large := next((name for name in LARGE if name in packages.names), ""):
        draft.reserve("1Gi", f"{large} needs more memory than most packages", cpu="0.5")


def _is_manage_py(path: str) -> bool:
    return re.fullmatch(r"([\w-]+/)?manage\.py", path, re.ASCII) is not None and not NOT_THE_APP.search(path)


def _check_given_command(draft: Draft, packages: Packages) -> None:
    for server in ("gunicorn", "uvicorn"):
        if re.search(rf"(^|[;&] *|-m |exec ){server} ", draft.given_command) and server not in packages.names:
            _add_server(draft, packages, server)


def _add_server(draft: Draft, packages: Packages, server: str) -> None:
    """Install a server that the project needs and does not list."""
    where = f"{packages.file} does not list it" if packages.file else "the project lists no packages"
    draft.setup.append(Choice(f"pip install {server}", f"the app needs {server}, and {where}"))


def _find_command(project: Project, draft: Draft, packages: Packages) -> None:
    if re.fullmatch(r"[\w.]+:\w+", packages.entrypoint, re.ASCII):
        module, _, name = packages.entrypoint.partition(":")
        stem = module.replace(".", "/")
        if path := project.first(*(f"{top}{stem}{end}" for top in ("", "src/") for end in (".py", "/__init__.py"))):
            _serve(project, draft, packages, Entry(path, name, "FastAPI"))
            return
    sources = _candidates(project)
    project.need(sources)
    if entry := _find_entry(project, sources, packages):
        _serve(project, draft, packages, entry)
        return
    for member in workspace_members(project) if packages.file == "uv.lock" else ():
        inner = project.within(member)
        inner.need(_candidates(inner))
        if entry := _find_entry(inner, _candidates(inner), packages):
            _serve(inner, draft, packages, entry, f"{member}/")
            return
    for path in sources:
        text = project.text(path)
        if "streamlit" in packages.names and re.search(r"^(import|from) streamlit\b", text, re.MULTILINE):
            draft.summary = "a Streamlit app"
            options = "--server.address 127.0.0.1 --server.port $PORT --server.headless true"
            draft.choose("command", f"streamlit run {path} {options}", f"{path} imports streamlit")
            return
        if "/" not in path and re.search(r"""(environ|getenv|environ\.get)[(\[]["']PORT["']""", text):
            draft.choose("command", f"python {path}", f"{path} reads PORT")
            return


def _candidates(project: Project) -> list[str]:
    """List the modules that may create the app: those with a usual name, then the others at the top."""

    def rank(path: str) -> tuple[int, int, int, str]:
        stem = path.rpartition("/")[2].removesuffix(".py")
        known = stem in STEMS
        return not known, path.removeprefix("src/").count("/"), STEMS.index(stem) if known else 0, path

    modules = [path for path in project.paths if _MODULE_PATH.fullmatch(path) and not NOT_THE_APP.search(path)]
    ranks = sorted(rank(path) for path in modules if not path.startswith("-"))
    return [path for unknown, depth, _, path in ranks if depth <= (0 if unknown else 2)][:SOURCES_MAX]


def _find_entry(project: Project, sources: list[str], packages: Packages) -> Entry | None:
    """Prefer a module that holds an app object to one that only has a factory, whose arguments are unknown."""
    created = next((found[1] for path in sources if (found := _CREATED.search(project.text(path)))), "")
    listed = next((name for name in FRAMEWORKS if name.lower() in packages.names), "")
    framework = created or listed
    for path in sources:
        text = project.text(path)
        objects = _OBJECT.findall(text)
        objects += [(name, framework) for name in _FROM_FACTORY.findall(text) if framework]
        if objects:
            name, kind = min(objects, key=lambda pair: pair[0] not in ("app", "application"))
            return Entry(path, name, kind)
    for path in sources if framework else ():
        if factory := _FACTORY.search(project.text(path)):
            return Entry(path, factory[1], framework, is_factory=True)
    return None


def _module_of(project: Project, draft: Draft, path: str, member: str) -> str:
    """Return the name to import a file by, and put the folder above its outermost package on the module path."""
    *folders, stem = path.removesuffix(".py").split("/")
    start = len(folders)
    if folders and re.search(r"^from \.", project.text(path), re.MULTILINE):
        start -= 1  # a package without __init__.py
    for index in range(len(folders)):
        if "/".join([*folders[: index + 1], "__init__.py"]) in project.paths:
            start = min(start, index)
    roots = ["/".join(folders[:start])] if start else []
    if folders[:1] == ["src"] and "src" not in roots:
        roots.append("src")
    if member:
        roots = [member + root for root in roots] or [member.rstrip("/")]
    if roots:
        draft.extend("env", {"PYTHONPATH": ":".join(roots)}, f"the app's modules are in {roots[0]}/")
    return ".".join([*folders[start:], stem]).removesuffix(".__init__")


def _expects_own_folder(project: Project, folder: str) -> bool:
    """Return whether a member of a workspace finds the settings at the top only if it runs in its own folder."""
    sources = read_sources(project.within(folder), "python") if folder in workspace_members(project) else {}
    return any(re.search(r"""["']\.\./\.env["']""", text) for text in sources.values())


def _serve(project: Project, draft: Draft, packages: Packages, entry: Entry, member: str = "") -> None:
    """Choose the server of an app object. `member` is the project's folder in a uv workspace, with a final slash."""
    draft.summary = f"a {entry.framework} app"
    if _DEBUG_OBJECT.search(project.text(entry.path)):
        draft.warnings.append(f"{member}{entry.path} has `debug=True`; {DEBUG_PAGES}")
    module = _module_of(project, draft, entry.path, member)
    target = f"{module}:{entry.name}"
    called = f"'{target}()'" if entry.is_factory else target
    if FRAMEWORKS[entry.framework] == "wsgi":
        server, command = "gunicorn", GUNICORN.format(called)
        if "waitress" in packages.names and server not in packages.names:
            server, command = (
                "waitress",
                f"waitress-serve --listen=127.0.0.1:$PORT {'--call ' * entry.is_factory}{target}",
            )
    else:
        server, command = "uvicorn", f"uvicorn {target} {'--factory ' * entry.is_factory}{LISTEN}"
        if "hypercorn" in packages.names and server not in packages.names:
            server, command = "hypercorn", f"hypercorn {called} --bind 127.0.0.1:$PORT"
    why, folder = f"{member}{entry.path} creates the {entry.framework} app", entry.path.partition("/")[0]
    if creation := _table_command(project, packages, entry, module):
        command, why = f"{creation} && exec {command}", f"{why}; its main block creates the tables"
    if not member and _expects_own_folder(project, folder):
        command, why = f"cd {folder} && {command}", f"{why}, which reads ../.env"
    draft.choose("command", command, why)
    if server not in packages.names:
        _add_server(draft, packages, server)


def _table_command(project: Project, packages: Packages, entry: Entry, module: str) -> str:
    """Return the command that creates the tables as the entry point's main block does, or ""."""
    if packages.names & {"alembic", "flask-migrate"} or not all(map(str.isidentifier, module.split("."))):
        return ""
    calls = table_calls(project, entry.path)
    if not calls:
        return ""
    statements, names = list(calls), {name for used in calls.values() for name in used}
    if entry.framework == "Flask":
        app = f"{entry.name}()" if entry.is_factory else entry.name
        statements.insert(0, f"{app}.app_context().push()")
        names.add(entry.name)
    imports = f"from {module} import {', '.join(sorted(names))}"
    # The import may start threads, for which an ordinary exit would wait.
    return f"python -c 'import os; {imports}; {'; '.join(statements)}; os._exit(0)'"


def _django(project: Project, draft: Draft, packages: Packages, manage: str) -> None:
    draft.summary = "a Django app"
    draft.reserve("512Mi", "enough for Django")
    base = manage.removesuffix("manage.py")
    named = re.search(r"""DJANGO_SETTINGS_MODULE["']\s*+[,\]][\s=]*+["']([\w.]+)""", project.text(manage), re.ASCII)
    package = base + (named[1].partition(".")[0] if named else "")
    files = sorted(path for path in project.paths if path.startswith(package) and re.search(r"settings.*\.py$", path))
    files.sort(key=lambda path: NOT_THE_APP.search(path) is not None)  # migrations and tests may have such names
    project.need(files[:10])
    settings = re.sub(r"(?m)^[ \t]*+#.*", "", "\n".join(project.text(path) for path in files[:10]))
    migrate, before = f"python {manage} migrate --noinput", ""
    reads_url = re.search(r"DATABASE_URL|dj_database_url|env\.(dj_)?db(_url)?\(|django_heroku", settings)
    if reads_url and draft.driver((*DRIVERS, "django-heroku")):
        draft.add_database("the settings read DATABASE_URL")
    read_platform_settings(draft, settings)
    if not reads_url and draft.driver(DRIVERS):
        draft.database_parts = database_parts(settings)
    draft.migration, draft.has_sqlite = migrate, "sqlite" in settings
    if draft.has_database and not draft.given_command:
        draft.choose("release_command", migrate, "it migrates the database once, before each release starts")
    elif not draft.has_database and draft.has_sqlite:
        before = f"{migrate} && exec "
    if re.search(r"^STATIC_ROOT\b", settings, re.MULTILINE):
        draft.choose("build", f"python {manage} collectstatic --noinput", "the settings have a STATIC_ROOT")
    if (key := _REQUIRED_KEY.search(settings)) and key[1] not in (
        *draft.names("generated_secrets"),
        *draft.pairs("env"),
    ):
        draft.warnings.append(
            f"Django needs the variable {key[1]}; if the app does not have it yet, set it with `--env-file` or "
            f"`freecloud secrets set {key[1]} --app NAME`"
        )
    if re.search(r"^ALLOWED_HOSTS *= *\[\]", settings, re.MULTILINE) and RENDER_HOST not in settings:
        draft.warnings.append(
            "ALLOWED_HOSTS is empty in Django's settings; add the app's host name before you go public"
        )
    if re.search(r"^DEBUG *= *True\b", settings, re.MULTILINE) and len(files) == 1:
        draft.warnings.append(f"{files[0]} has `DEBUG = True`; {DEBUG_PAGES}")
    if not draft.given_command:
        _django_command(project, draft, packages, manage, package, before)


def _django_command(project: Project, draft: Draft, packages: Packages, manage: str, package: str, before: str) -> None:
    base = manage.removesuffix("manage.py")
    is_asgi = "gunicorn" not in packages.names and bool(packages.names & {"uvicorn", "daphne"})
    file = "asgi.py" if is_asgi else "wsgi.py"
    beside = sorted(path for path in project.paths if re.fullmatch(rf"{base}\w+/{file}", path, re.ASCII))
    path = project.first(f"{package}/{file}", *beside)
    if not path or (not is_asgi and "gunicorn" not in packages.names):
        # Unlike gunicorn, runserver also serves the static files of a project that is still as Django generated it.
        command = f"python {manage} runserver --noreload 127.0.0.1:$PORT"
        draft.choose("command", before + command, f"{manage} is Django's")
        draft.warnings.append(
            f"the app runs on Django's development server; add gunicorn to {packages.file or 'requirements.txt'} "
            "for production"
        )
        return
    target = path.removeprefix(base).removesuffix(".py").replace("/", ".") + ":application"
    if base:
        draft.extend("env", {"PYTHONPATH": base.rstrip("/")}, f"the app's modules are in {base}")
    command = GUNICORN.format(target)
    if is_asgi:
        daphne = f"daphne --bind 127.0.0.1 --port $PORT {target}"
        command = f"uvicorn {target} {LISTEN}" if "uvicorn" in packages.names else daphne
    draft.choose("command", before + command, f"{path} creates the Django app")
