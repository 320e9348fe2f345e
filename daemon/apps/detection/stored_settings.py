"""Carries an app's stored settings into a manifest that will be saved, because a deploy drops those that it names."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from daemon.apps.detection.manifest_text import ORDER, Written
from daemon.apps.detection.project import Draft, Value
from scheduler.manifest.masking import is_masked

if TYPE_CHECKING:
    from daemon.documents.apps import App

REASON = "from the app's stored settings"
LISTS = ("packages", "generated_secrets", "also_install")
FLAGS = ("database", "dockerfile", "spa", "sticky")


def stored_settings(app: App | None) -> dict[str, str | None]:
    """Return an app's stored settings, with None for a removed key."""
    if app is None:
        return {}
    values = {each["key"]: each["value"] or "" for each in app["settings"] if each["origin"] == "stored"}
    return {**dict.fromkeys(app["removed_settings"]), **values}


def stored_variables(app: App | None) -> list[str]:
    """Return the names of the variables that `apps set` gave an app."""
    keys = (key for key, value in stored_settings(app).items() if value is not None)
    return [key.removeprefix("env.") for key in keys if key.startswith("env.")]


def apply_stored(draft: Draft, stored: Mapping[str, str | None]) -> None:
    """Write the stored values of keys that detection can choose, and leave out variables and removed keys.

    Args:
        stored: The values as `apps set` takes them. None stands for a removed key.
    """
    written, removed, kept = [], [], []
    for key, value in stored.items():
        top, _, entry = key.partition(".")
        if value is None:
            if entry in draft.pairs(top) or (not entry and top in draft.choices):
                removed.append(key)
                draft.remove(top, entry) if entry else draft.choices.pop(top)
        elif top in ("env", "volumes") or top not in ORDER or is_masked(value):
            kept.append(key)
            draft.remove(top, entry) if entry else draft.choices.pop(top, None)
        else:
            written.append(key)
            reason = f"in part {REASON}" if entry else REASON
            draft.choose(top, draft.pairs(top) | {entry: value} if entry else _value(top, value), reason)
    for key in kept:
        draft.remove("generated_secrets", key.removeprefix("env."))
    sentences = {
        "app.yaml has the stored values of {}": written,
        "app.yaml leaves out {}, which the app has unset": removed,
        "app.yaml leaves out {}; the stored values stay with the app": kept,
    }
    draft.warnings += [sentence.format(", ".join(keys)) for sentence, keys in sentences.items() if keys]


def _value(key: str, text: str) -> Value:
    if key in LISTS:
        return text.split(", ")
    if key == "port" or (key in ("database", "dockerfile", "processes") and text.startswith("{")):
        return Written(text)
    return text == "true" if key in FLAGS and text in ("true", "false") else text
