"""Replaces the credentials, secrets and npm mirrors in a lock file's URLs with placeholders, and fills those in."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from urllib.parse import quote

from scheduler.builds.output import SECRET_CHARACTERS_MIN

NPM_REGISTRY = "https://registry.npmjs.org"

_URL = re.compile(r"https?://[^\s\"]+")
_LOGIN = re.compile(r"(?<=://)([^/\s]+)@")
_PLACEHOLDER = re.compile(r"<[^<>\n]+>")
_REGISTRY = re.compile(r"<npm [^<>\s]*registry>")


class Addresses:
    """The private parts of the URLs that one build's package managers may write.

    Args:
        manifests: The texts of the source's lists of dependencies. They may have credentials, or read variables.
        npm: The node's npm settings.
    """

    def __init__(
        self, manifests: Iterable[str], env: Mapping[str, str], secrets: Mapping[str, str], npm: Mapping[str, str]
    ) -> None:
        written = sorted({part for text in manifests for login in _LOGIN.findall(text) for part in login.split(":")})
        values = {f"<credential {number}>": part for number, part in enumerate(written)}
        for name, value in {**env, **secrets}.items():
            values |= {f"<variable {name}>": value, f"<quoted {name}>": quote(value, safe="")}
        self._values = values
        self._placeholders = {value: placeholder for placeholder, value in reversed(values.items())}
        long_secrets = sorted((each for each in secrets.values() if len(each) >= SECRET_CHARACTERS_MIN), key=len)
        self._secret = re.compile("|".join([_PLACEHOLDER.pattern, *map(re.escape, reversed(long_secrets))]))
        self._registries = {
            f"<npm {key}>": _LOGIN.sub("", url).rstrip("/")
            for key, url in npm.items()
            if key.endswith("registry") and _URL.match(url)
        }

    def hide(self, text: str) -> str:
        return _URL.sub(lambda url: self._hide_url(url[0]), text)

    def _hide_url(self, url: str) -> str:
        public = _LOGIN.sub("", url)
        for placeholder, registry in self._registries.items():
            if public.startswith(f"{registry}/"):
                return placeholder + public.removeprefix(registry)
        if login := _LOGIN.search(url):
            parts = [self._placeholders.get(part, "") for part in login[1].split(":")]
            # Any other login is from the settings of the node or the package manager, which supply it again.
            url = url.replace(login[0], f"{':'.join(parts)}@", 1) if all(parts) else public
        return self._secret.sub(lambda found: self._placeholders.get(found[0], found[0]), url)  # a token in the path

    def fill_in(self, text: str) -> str:
        default = self._registries.get("<npm registry>", NPM_REGISTRY)
        text = _REGISTRY.sub(lambda found: self._registries.get(found[0], default), text)
        return _PLACEHOLDER.sub(lambda found: self._values.get(found[0], found[0]), text)
