"""Adaptation of a build command that was written for another platform.

There, one command installs, builds and migrates. Here `install` is cached on its own, and a build cannot reach the
database, so the command is split into steps, which are sorted among `install`, `build` and `release_command`.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterable
from typing import NamedTuple

from daemon.apps.detection.config_files import at, read_json, string
from daemon.apps.detection.project import Draft, Project, inner_folder

SCRIPTS_MAX = 10
STEP_CHARACTERS_MAX = 2000

MIGRATION = re.compile(
    r"manage\.py migrate|\b(django-admin|django) migrate|\b(alembic|aerich)\b.* upgrade|\bflask\b.* db upgrade|"
    r"\bprisma (migrate deploy|db push)|\bdrizzle-kit (migrate|push)|\b(db:migrate|migrate:latest|migration:run)|"
    r"\b(npm run|yarn|pnpm)( run)? ([\w-]+:)?(migrat\w+|db:push)|\bnode-pg-migrate\b"
)
_USES_DATABASE = re.compile(
    r"manage\.py (?!collectstatic|compile|compress|tailwind|makemigrations|check|sass|spectacular|findstatic)\w|"
    r"\bpsql\b|^(python3?|node|npm|npx|yarn|pnpm|flask|tsx)\b.*(\bseed|\bmigrate|(init|create|setup)[_:-]?(db|tables))"
)
_TOKEN = re.compile(r"""'[^']*+'|"(?:[^"\\]|\\.)*+"|\\.|(?<!\S)#[^\n]*+|&&|.""", re.DOTALL)
_COMPOUND = re.compile(r"(if|for|while|until|case|function|source|\.|pushd|exit|trap)(\s|$)|[({\[]|\w+ *\(\)")
_SCRIPT = re.compile(r"(?:(?:/bin/)?(?:ba)?sh +)?([\w./-]+\.sh)")
_RUN_SCRIPT = re.compile(r"(?:npm run|(?:yarn|pnpm)(?: run)?) ([\w:-]+)")
_RUNNER = re.compile(
    r"(^|[;&|]\s*|\bexec )(?:python3? -m )?(?:uv|poetry|pipenv) run "
    r"(?:--(?:frozen|locked|no-sync|no-dev|active|package[ =]\S+)? )*+(?!-)([\w./-]+\.py\b)?"
)
_ACTIVATION = re.compile(r"(?<![^\s;&])(?:source|\.) (?:\./)?\.?v?env/bin/activate *(?:&&|;|\n) *")
_PIP = r"(?:uv |python[\d.]* -m )?pip3? install(?: +(?:-U|-q|--upgrade|--quiet|--system|--no-cache-dir))*"
_REQUIREMENTS = re.compile(rf"{_PIP} +(?:-r *|--requirement[ =])([\w./-]+)(?: +--[\w-]+)*")
_NEEDLESS = re.compile(
    rf"set +[-+].*|{_PIP}(?: +(?:-U|--upgrade|(?:pip|uv|poetry|pipenv)(?:==\S+)?))+|poetry (config|self|lock) .*|"
    r"python[\d.]* -m venv \.?v?env|"
    r"uv (cache|venv|python)\b.*|corepack (enable|prepare)\b.*|npm (i|install) (-g|--global) (pnpm|yarn)(@\S+)?|"
    r"curl [^|]*(astral\.sh/uv|install\.python-poetry\.org)[^|]*\|.*"
)
_PYTHON_INSTALL = re.compile(r"(python3? -m )?(poetry install|uv sync|pipenv (install|sync))( +-.*)?")
_NODE_INSTALL = re.compile(r"(npm (ci|i|install)|pnpm (i|install)|yarn( install)?)( +--?(?!prefix|cwd|dir|g\b)\S+)*")


class Step(NamedTuple):
    """One command of a build, and the folder of the project in which it runs."""

    folder: str
    text: str


def without_runner(command: str) -> str:
    """Remove `uv run` and the like. The app's environment is already active, and those tools are not in it."""
    command = re.sub(r"(?<![\w/.-])(?:\./)?\.?venv/bin/(?!activate)", "", _ACTIVATION.sub("", command))
    return _RUNNER.sub(lambda found: found[1] + (f"python {found[2]}" if found[2] else ""), command)


def read_steps(project: Project, folder: str, command: str) -> list[Step]:
    """Split a command, and replace the scripts that it calls with their steps where those need sorting."""
    steps: list[Step] = []
    for index, step in enumerate(_split(folder, command)):
        inner = _script_steps(project, step) if index < SCRIPTS_MAX else None
        steps += [step] if inner is None else inner
    return [Step(step.folder, without_runner(step.text)) for step in steps if not _NEEDLESS.fullmatch(step.text)]


def requirements_file(project: Project, steps: Iterable[Step]) -> str:
    """Return the first requirements file that the steps install, if the project has it."""
    files = (_requirements_of(step) for step in steps)
    return next((file for file in files if file in project.paths and not file.endswith(".toml")), "")


def sort_steps(draft: Draft, steps: Iterable[Step]) -> tuple[list[Step], list[Step]]:
    """Return the steps of the build and those of the release command, without those that `install` does."""
    build: list[Step] = []
    release: list[Step] = []
    may_move = draft.has_database and "runtime" not in draft.choices
    for step in steps:
        is_script = re.match(r"python3? (?!\S*manage\.py)\S+\.py", step.text)  # after a migration, it usually adds rows
        if _is_installed(draft, step):
            if extras := re.search(r"--(all-)?(extras?|groups?|with)\b.*|-E .*", step.text):
                draft.warnings.append(f"`install` leaves out the optional packages of `{extras[0][:100]}`")
            if re.search(r"^npm .*--(legacy-peer-deps|force)\b", step.text):
                draft.extend("env", {"NPM_CONFIG_LEGACY_PEER_DEPS": "true"}, "the build ignores npm's peer conflicts")
        elif may_move and (_needs_database(step.text) or (release and is_script)):
            release.append(step)
        else:
            build.append(Step(step.folder, re.sub(r"^uv pip install( --system)?", "pip install", step.text)))
    return build, release


def joined(steps: Iterable[Step], folder: str = ".") -> str:
    """Write steps as one command that starts in a folder of the project."""
    parts = []
    steps = list(steps)
    for step in steps:
        if step.folder != folder:
            parts.append(f"cd {shlex.quote(posixpath.relpath(f'/{step.folder}', f'/{folder}'))}")
        is_open = len(steps) > 1 and re.search(r"\|\||[;#\n]", step.text)  # it would change the meaning of &&
        parts.append(f"{{ {step.text}{chr(10) if '#' in step.text else '; '}}}" if is_open else step.text)
        folder = step.folder
    return " && ".join(parts)


def _split(start: str, command: str) -> list[Step]:
    """Split at `&&`, `;` and line ends. A command with control flow stays whole."""
    parts: list[list[str]] = [[]]
    for token in _TOKEN.findall(_ACTIVATION.sub("", command).replace("\\\n", " ")):
        if token in ("&&", ";", "\n"):
            parts.append([])
        elif not (token.startswith("#") and len(token) > 1) and (token != "#" or "".join(parts[-1][-1:]).strip()):
            parts[-1].append(token)
    steps, folder = [], start
    for part in parts:
        text = "".join(part).strip()
        if moved := re.fullmatch(r"cd +([\w./][\w./-]*)", text):
            folder = inner_folder(folder, moved[1])
        is_unclosed = part.count("(") != part.count(")") or part.count("`") % 2 or text.endswith(("|", "&"))
        is_unclear = "<<" in text or len(text) > STEP_CHARACTERS_MAX or (text.startswith("cd ") and not moved)
        if not folder or is_unclosed or is_unclear or _COMPOUND.match(text):
            return [Step(start, command.strip())]
        if text and not moved:
            steps.append(Step(folder, text))
    return steps


def _script_steps(project: Project, step: Step) -> list[Step] | None:
    if named := _RUN_SCRIPT.fullmatch(step.text):
        scripts = read_json(project.within(step.folder), "package.json").get("scripts")
        body = string(at(scripts, named[1]))
        inner = _split(step.folder, body)
        if len(inner) < 2 or not any(_needs_database(one.text) for one in inner):
            return None
        before, after = (_split(step.folder, string(at(scripts, when + named[1]))) for when in ("pre", "post"))
        return [*before, *inner, *after]
    named = _SCRIPT.fullmatch(step.text)
    path = inner_folder(step.folder, named[1]) if named else ""
    if not named or path not in project.paths:
        return None
    text = project.text(path)
    inner = _split(step.folder, text)
    if inner != [Step(step.folder, text.strip())] and not re.search(r"\$\{?(0|BASH)|\[\[|&>", text):
        return inner
    return _filtered_script(step.folder, named[1], text)


def _filtered_script(folder: str, script: str, text: str) -> list[Step]:
    """Run a script that has control flow without its unconditional installs and migrations, which become steps."""
    lines = [line.rstrip() for line in text.split("\n")]
    is_moved = re.compile(r"[\w./-]+( [\w ./=:-]+)?", re.ASCII).fullmatch
    taken = [line for line in lines if is_moved(line) and (_needs_database(line) or _PYTHON_INSTALL.fullmatch(line))]
    if not taken or any(line.lstrip().startswith("cd ") for line in lines):
        return [Step(folder, f"bash {script}")]
    edits = "".join(f"s,^{line} *$,:,;" for line in dict.fromkeys(taken))
    copy = f"{script.removesuffix('.sh')}.freecloud.sh"
    run = Step(folder, f"sed 's,\\r$,,;{edits}' {script} > {copy} && bash {copy}")
    return [run, *(Step(folder, line) for line in taken)]


def _needs_database(text: str) -> bool:
    is_one_command = "\n" not in text and len(text) <= STEP_CHARACTERS_MAX and not text.startswith(("sed ", "echo "))
    return is_one_command and bool(MIGRATION.search(text) or _USES_DATABASE.search(text))


def _requirements_of(step: Step) -> str:
    found = _REQUIREMENTS.fullmatch(step.text)
    return inner_folder(step.folder, found[1]) if found else ""


def _is_installed(draft: Draft, step: Step) -> bool:
    """Return whether the draft's `install` does the work of a step."""
    install = draft.text("install")
    if file := _requirements_of(step):
        return file == install or file.endswith("pyproject.toml")
    if _NODE_INSTALL.fullmatch(step.text):
        return inner_folder(step.folder, "package.json") == install
    return draft.language == "python" and _PYTHON_INSTALL.fullmatch(step.text) is not None
