"""The variables by which an app's own code finds its secret key and tells production from development."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from daemon.apps.detection.project import Draft
from daemon.apps.detection.service import RENDER_URL, Service, warn_of_public_key

RENDER_HOST = "RENDER_EXTERNAL_HOSTNAME"

_FROM_ENVIRONMENT = (
    r"[ \t]*+(?::[ \w]{1,20})?=[\s(]*+(?:str\()?(?:(?:\w+\.)?(?:_?get_?)?env[\w.]*+|(?:decouple\.)?config)[(\[]\s*+"
    r"""["']([A-Z_][A-Z0-9_]{0,99})["']"""
)
_DJANGO_KEY = re.compile(rf"^[ \t]*+SECRET_KEY{_FROM_ENVIRONMENT}", re.MULTILINE)
_FLASK_KEY = re.compile(
    rf"""(?:^[ \t]*+SECRET_KEY|\bapp\.secret_key|\bconfig\[["']SECRET_KEY["']\]){_FROM_ENVIRONMENT}""", re.M
)
_HOSTS = re.compile(
    r"""^[ \t]*+ALLOWED_HOSTS *=[^\]]{0,200}?[(\[]\s*+["']([A-Z_]{0,40}HOSTS?)["'](.{0,200})""", re.MULTILINE
)
_HOSTS_ELSEWHERE = re.compile(r"""env[\w.]*+[(\[]\s*+["']([A-Z_]{0,40}ALLOWED_HOSTS)["'](.{0,200})""", re.DOTALL)
_DEFAULT_HOSTS = re.compile(r"""\s*+,\s*+(?:default=)?(\[[^\]]*\]|"[^"]*"|'[^']*')""")
_DATABASE_PART = re.compile(
    r"""["'](NAME|USER|PASSWORD|HOST|PORT)["']\s*+:\s*+[\w.]++[(\[]\s*+["']([A-Z_][A-Z0-9_]{0,99})["']([^\n]{0,200})"""
)
_OWN_KEY = re.compile(r"(FLASK_|APP_|SESSION_)?SECRET(_KEY)?|FLASK_(SESSION_)?KEY")
_TESTS_RENDER = re.compile(r"""["']RENDER["']|\benv\.RENDER\b""")


def read_platform_settings(draft: Draft, settings: str) -> None:
    """Give Django its key, and turn on the production settings that it has for Heroku if they can work here."""
    if key := _DJANGO_KEY.search(settings):
        _generate(draft, key[1], "Django")
    if not re.search(r"""["']DYNO["']""", settings):
        return
    if re.search(r"^[ \t]++SECURE_SSL_REDIRECT *= *True", settings, re.MULTILINE):
        why = "they redirect to HTTPS"
    elif "dj_database_url" in settings and not draft.has_database:
        why = "they need PostgreSQL, and the app installs no driver"
    else:
        draft.extend("env", {"DYNO": "web.1"}, "Django's settings test DYNO for production")
        return
    draft.ignores_database = draft.ignores_database or "sqlite" in settings
    draft.warnings.append(
        f"Django's settings for Heroku are not active, because {why}; once they can work, turn them on with "
        "`freecloud apps set NAME env.DYNO=web.1`"
    )


def database_parts(settings: str) -> dict[str, str]:
    """Map the variables from which Django reads a PostgreSQL address, as on Railway, to those that the node sets.

    The result is empty unless the settings have one such database, and no host of their own for it.
    """
    engines = re.findall(r"""["']ENGINE["']\s*+:([^\n]{0,200})""", settings)
    found = _DATABASE_PART.findall(settings.partition("DATABASES")[2])
    parts = {variable: f"FREECLOUD_DB_{part}" for part, variable, _ in found}
    has_host = any(part == "HOST" and re.search(r"[a-z]\.[a-z]+[\"']", rest) for part, _, rest in found)
    is_complete = len(found) == len(parts) == len({*parts.values()}) == 5
    return parts if len(engines) == 1 and "postgresql" in engines[0] and is_complete and not has_host else {}


def give_database_parts(draft: Draft, service: Service, known: Collection[str]) -> None:
    """Give the app a database through its own variables, unless one of them already has a value."""
    taken = {*known, *draft.pairs("env"), *service.from_database}
    if draft.database_parts and draft.may_add_database and not taken & draft.database_parts.keys():
        draft.add_database(f"the settings read a PostgreSQL address from {', '.join(draft.database_parts)}")
        service.from_database |= draft.database_parts
        service.missing = [name for name in service.missing if name not in draft.database_parts]


def read_platform_variables(draft: Draft, service: Service, sources: Mapping[str, str]) -> None:
    """Give Flask its key, and set those of Render's variables that the app reads."""
    code = "\n".join(sources.values())
    if "flask" in code and (key := _FLASK_KEY.search(code)) and _OWN_KEY.fullmatch(key[1]):
        _generate(draft, key[1], "Flask")
    if service.file.startswith("render") or _TESTS_RENDER.search(code):
        draft.extend("env", {"RENDER": "true"}, "apps test RENDER to turn their debug mode off")
    if RENDER_HOST in code and RENDER_HOST not in service.generated:
        service.own_host.append(RENDER_HOST)
    if hosts := _HOSTS.search(code) or _HOSTS_ELSEWHERE.search(code):
        _allow_own_host(draft, service, hosts)
    if RENDER_URL in code and RENDER_URL not in draft.pairs("env"):
        service.missing.append(RENDER_URL)


def _allow_own_host(draft: Draft, service: Service, found: re.Match[str]) -> None:
    """Add the app's host name to the variable from which Django's ALLOWED_HOSTS is read, unless it is allowed.

    Args:
        found: The setting. Its groups are the variable, and what follows it: the default value and the separator.
    """
    setting, variable, rest = found[0], found[1], found[2]
    given = draft.pairs("env").get(variable)
    if re.search(r"\*|(?<!\w)\.localhost", rest if given is None else given) or RENDER_HOST in service.own_host:
        return
    service.missing = [name for name in service.missing if name != variable]
    if given is None and not re.search(r"\.split\(|\.list\(|Csv\(", setting):  # it holds one name
        service.own_host.append(variable)
        return
    separator = " " if re.search(r"""\.split\((["'] ["'])?\)""", rest) else ","
    default = _DEFAULT_HOSTS.match(rest)
    kept = (
        [given] if given else re.findall(r"[\w.-]+\.[\w-]+|localhost", default[1] if default else "") or ["localhost"]
    )
    hosts = {variable: separator.join([*kept, f"{draft.text('name')}.localhost"])}
    if given is None:
        draft.extend("env", hosts, f"Django serves only the hosts in {variable}")
    else:
        draft.choose("env", draft.pairs("env") | hosts, draft.choices["env"].reason)


def _generate(draft: Draft, name: str, framework: str) -> None:
    if name.startswith("FREECLOUD_"):
        return
    if draft.pairs("env").get(name):
        warn_of_public_key(draft, name)
    draft.remove("env", name)
    draft.extend("generated_secrets", [name], f"{framework} reads its secret key from {name}")
