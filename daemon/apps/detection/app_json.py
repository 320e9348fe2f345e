"""Reading of app.json, the app manifest of Heroku.

Source: the app.json Schema in Heroku's Dev Center.
"""

from __future__ import annotations

import json
import re
from typing import Any

from daemon.apps.detection.build_steps import read_steps
from daemon.apps.detection.config_files import at, items, read_json, string, table
from daemon.apps.detection.project import Project
from daemon.apps.detection.service import URL, Service

FILE = "app.json"
ENTRIES_MAX = 200

_SETTINGS = re.compile(r'"(env|addons|scripts|formation|buildpacks|cron|healthchecks)"\s*:')
_KNOWN_BUILDPACK = re.compile(r"heroku/(heroku-buildpack-)?(python|nodejs|go)\b")


def has_settings(project: Project) -> bool:
    """Return whether app.json has anything to read. Expo and other tools use the same file name."""
    return _SETTINGS.search(project.text(FILE)) is not None


def read_app_json(project: Project) -> Service:
    """Return the settings of a project's app.json.

    Raises:
        UsageError: The file is not valid JSON.
    """
    document, service = read_json(project, FILE), Service(FILE)
    for name, details in list(table(document.get("env")).items())[:ENTRIES_MAX]:
        if service.admits(name):
            _read_variable(service, name, details if isinstance(details, dict) else {"value": details})
    for addon in items(document.get("addons"))[:ENTRIES_MAX]:
        plan = string(at(addon, "plan") or addon).partition(":")[0]
        if plan != "heroku-postgresql" or service.has_database:
            service.left_out.append(f"the add-on {plan[:60]}")
        else:
            service.has_database = True
            service.env.pop(URL, None)
            if (alias := string(at(addon, "as"))) and service.admits(f"{alias}_URL"):
                service.from_database[f"{alias}_URL"] = URL
    _read_scripts(project, service, table(document.get("scripts")))
    for buildpack in items(document.get("buildpacks"))[:ENTRIES_MAX]:
        if not _KNOWN_BUILDPACK.search(url := string(at(buildpack, "url") or buildpack)):
            name = url.rstrip("/").rpartition("/")[2][:60]
            service.left_out.append(f"the buildpack {name} (use `packages:` in app.yaml)")
    if any(at(process, "quantity") not in (None, 0, 1) for process in table(document.get("formation")).values()):
        service.left_out.append("the quantities in formation (use `replicas:` in app.yaml)")
    service.left_out += [key for key in ("cron", "healthchecks") if document.get(key)]  # Dokku's additions
    return service


def _read_variable(service: Service, name: str, details: dict[str, Any]) -> None:
    value = details.get("value")
    if string(details.get("generator")).lower() == "secret":
        service.generated.append(name)
    elif value not in (None, ""):
        service.set(name, value if isinstance(value, str) else json.dumps(value))
    elif details.get("required") not in (False, "false"):
        service.missing.append(name)


def _read_scripts(project: Project, service: Service, scripts: dict[str, Any]) -> None:
    for name, script in list(scripts.items())[:ENTRIES_MAX]:
        if name == "postdeploy":
            service.postdeploy = read_steps(project, ".", string(at(script, "command") or script), may_edit=False)
        elif name != "pr-predestroy":
            service.left_out.append(f"the script {name[:60]}")
