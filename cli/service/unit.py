"""The text of the systemd unit, written and read back. No I/O.

Source: systemd.service(5), systemd.exec(5) and systemd.syntax(7).
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import PurePath

from daemon.config.config import CREDENTIAL, WAIT_VARIABLE
from mesh.errors import EXIT_STATUS, Kind, UsageError

HEADER = (
    "# Written by `freecloud service install`, which replaces this file. Use `systemctl edit` for your own changes."
)
CREDENTIAL_KEYS = ("LoadCredential", "LoadCredentialEncrypted")
UNIT_NAME_CHARS_MAX = 255

EXIT_EXEC, EXIT_CREDENTIALS = 203, 243
"""systemd's own exit statuses for a program that it cannot execute, and for a credential that it cannot load."""

PERMANENT_FAILURES = (EXIT_STATUS[Kind.USAGE], EXIT_STATUS[Kind.REFUSED], EXIT_EXEC, EXIT_CREDENTIALS)


@dataclass(frozen=True, slots=True)
class Settings:
    """The flags, environment variables and passphrase file that a systemd unit passes to the daemon."""

    flags: Mapping[str, str] = field(default_factory=dict)  # by the names of the daemon's settings, and "home"
    environment: Mapping[str, str] = field(default_factory=dict)
    credential: tuple[str, str] | None = None  # one of CREDENTIAL_KEYS, and the passphrase file


def render(
    settings: Settings,
    *,
    python: str,
    user: bool,
    environment_file: str,
    hosts: Iterable[str] = (),
    data_directory: PurePath | None = None,
) -> str:
    """Return the unit file.

    Args:
        user: Whether it is for a user's service manager, which cannot depend on system units.
        environment_file: The file for variables that may contain passwords. It need not exist.
        hosts: IP addresses that the node listens on, and that may not be assigned yet early in a boot.
        data_directory: The unit starts after its mount and stops before it. It does not require the mount, because
            systemd would not start it again when a missing disk appears; the daemon waits instead.

    Raises:
        UsageError: A value cannot be expressed in a unit file.
    """
    home = settings.flags["home"]
    hooks = [python, "-P", "-m", "cli.service.hooks"]
    lines = [HEADER, "[Unit]", "Description=freecloud node"]
    if not user:
        lines += ["Wants=network-online.target", "After=network-online.target", f"RequiresMountsFor={quote(home)}"]
    if not user and data_directory is not None:
        lines.append(f"After={' '.join(_mount_units(data_directory))}")
    lines += ["StartLimitIntervalSec=30min", "StartLimitBurst=100", "", "[Service]", "Type=exec"]
    if hosts := list(hosts):
        lines += [f"ExecStartPre=-{_command([*hooks, 'wait-for-addresses', *hosts])}", "TimeoutStartSec=4min"]
    lines += [
        f"ExecStart={_command([python, '-P', '-m', 'cli.main', 'up', *_arguments(settings.flags)])}",
        *(f"Environment={quote(f'{name}={value}')}" for name, value in sorted(settings.environment.items())),
        f"Environment={WAIT_VARIABLE}=1",
        f"EnvironmentFile=-{_unquoted(environment_file)}",
    ]
    if settings.credential is not None:
        key, path = settings.credential
        lines.append(f"{key}={CREDENTIAL}:{_unquoted(path)}")
    lines += [
        "SyslogIdentifier=freecloud",
        "# Restart after a crash, but not after `freecloud down`, invalid settings or removal from the mesh.",
        "Restart=on-failure",
        "RestartSec=2",
        f"RestartPreventExitStatus={' '.join(map(str, PERMANENT_FAILURES))}",
        "# Apps outlive the daemon by 60 s, so a restart does not interrupt them. A shutdown stops them after it.",
        "KillMode=process",
        "# In a shutdown, the daemon first moves apps to other nodes, for at most 90 s.",
        "TimeoutStopSec=130",
        f"ExecStopPost=-{_command([*hooks, 'stop-apps-at-shutdown', home, '--user' if user else '--system'])}",
        "# The daemon limits each app itself.",
        "Delegate=yes",
        "OOMPolicy=continue",
        "TasksMax=infinity",
        "",
        "[Install]",
        f"WantedBy={'default.target' if user else 'multi-user.target'}",
    ]
    return "\n".join(lines) + "\n"


def _mount_units(path: PurePath) -> list[str]:
    """Return the name of every mount unit that could hold a path."""
    names = map(_mount_unit, (*reversed(path.parents[:-1]), path))
    return [name for name in names if len(name) <= UNIT_NAME_CHARS_MAX]


def _mount_unit(path: PurePath) -> str:
    """Return the name of a path's mount unit, as `systemd-escape --path` spells it."""
    escaped = re.sub(rb"^\.|[^A-Za-z0-9:_./]", lambda found: b"\\x%02x" % found[0][0], bytes(path).lstrip(b"/"))
    return escaped.decode().replace("/", "-") + ".mount"


def parse(text: str) -> Settings | None:
    """Return the settings in a unit that `render` wrote, or None for any other unit."""
    if not text.startswith(HEADER.partition(",")[0]):
        return None
    flags: dict[str, str] = {}
    environment: dict[str, str] = {}
    credential = None
    try:
        for line in text.replace("%%", "%").replace("\\\n", " ").split("\n"):
            key, _, value = line.partition("=")
            if key == "ExecStart":
                flags = _flags(shlex.split(value))
            elif key == "Environment":
                environment.update(word.partition("=")[::2] for word in shlex.split(value))
            elif key in CREDENTIAL_KEYS and value.startswith(f"{CREDENTIAL}:"):
                credential = key, value.partition(":")[2]
    except ValueError:  # unbalanced quotes, after an edit by hand
        return None
    environment.pop(WAIT_VARIABLE, None)  # `render` adds it
    return Settings(flags, environment, credential) if "home" in flags else None


def render_variables(variables: Mapping[str, str]) -> str:
    """Return an environment file. Unlike a unit file, it has no specifiers."""
    return "".join(f'{name}="{_escaped(value, name)}"\n' for name, value in sorted(variables.items()))


def parse_variables(text: str) -> dict[str, str]:
    """Return the variables of an environment file. Raises ValueError for unbalanced quotes."""
    lines = (line.strip() for line in text.split("\n"))
    pairs = (line.partition("=") for line in lines if "=" in line and line[0] not in "#;")
    return {name.strip(): " ".join(shlex.split(value)) for name, _, value in pairs}


def quote(word: str) -> str:
    """Quote one word of a setting that systemd splits at spaces, and escape its specifiers."""
    if re.fullmatch(r"[\w@+=:,./-]+", word, re.ASCII):
        return word
    return '"' + _escaped(word, repr(word)).replace("%", "%%") + '"'


def _escaped(text: str, name: str) -> str:
    if not text.isprintable():
        raise UsageError(f"cannot write {name} to a systemd unit", why="it has a control character or is not UTF-8")
    return text.replace("\\", "\\\\").replace('"', '\\"')


def _unquoted(path: str) -> str:
    """Escape a path for a setting that takes the rest of the line and knows no quotes."""
    if not path.isprintable() or "\\" in path or path != path.strip():
        why = "it has a backslash, a control character or a final space"
        raise UsageError(f"cannot write {path!r} to a systemd unit", why=why, hint="rename the file")
    return path.replace("%", "%%")


def _command(words: list[str]) -> str:
    if set(words[0]) & set("\"'\\"):
        why = "its path has a quote or a backslash"
        raise UsageError(f"systemd cannot run {words[0]}", why=why, hint="install freecloud in another directory")
    # The prefix ":" turns off variable expansion. "$$" would not do, because it stays doubled in the program's path.
    return (":" if any("$" in word for word in words) else "") + " ".join(map(quote, words))


def _arguments(flags: Mapping[str, str]) -> list[str]:
    """Spell the daemon's settings as flags of `freecloud up`."""
    words = []
    for name, value in sorted(flags.items()):
        if name == "labels":
            words += [f"--label={label}" for label in value.split(",") if label]
        elif name == "unsandboxed":
            words += ["--unsandboxed"] if value.lower() in ("1", "true", "yes", "on") else []
        else:
            words.append(f"--{name.replace('_', '-')}={value}")
    return words


def _flags(words: list[str]) -> dict[str, str]:
    flags: dict[str, str] = {}
    for index, word in enumerate(words):
        name, separator, value = word.removeprefix("--").partition("=")
        if word == "--unsandboxed":
            flags["unsandboxed"] = "true"
        elif word.startswith("--"):
            value = value if separator else "".join(words[index + 1 : index + 2])
            if name == "label":
                name, value = "labels", ",".join(filter(None, (flags.get("labels"), value)))
            flags[name.replace("-", "_")] = value
    return flags
