"""The node reads the files that show an app's data from the uploaded archive."""

from __future__ import annotations

import io
import zipfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from daemon.deploys.steps import local_data
from scheduler.bundles.bundles import BundleStore
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Draft, draft_deploy
from storage.objects.incoming import streamed

OPENS = "sqlite3.connect('data/a.db')"


async def searched(folder: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], command: str) -> Draft:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for path, text in files.items():
            archive.writestr(path, text)
    store = BundleStore(folder / "bundles", bytes(32))
    await store.open_store()
    stored = await store.put(streamed(content.getvalue()))
    monkeypatch.setattr(local_data, "app_secrets_of", lambda _: SimpleNamespace(read=lambda _: {}))
    services = SimpleNamespace(bundles=store, ledger=SimpleNamespace(state=SimpleNamespace(apps={}, secrets={})))
    draft = draft_deploy(AppYaml(f"name: shop\ncommand: {command}"), None)
    return await local_data.with_volumes_of_bundle(services, draft, stored.bundle)


async def test_files_that_were_not_read_ahead_are_read_on_request(tmp_path: Path, monkeypatch) -> None:
    large = OPENS + "\n" * local_data.READ_AHEAD_BYTES
    files = {"bot.py": large, "scripts/run.sh": "python bot.py"}
    draft = await searched(tmp_path, monkeypatch, files, "sh scripts/run.sh")
    assert [volume.path for volume in draft.manifest.volumes] == ["data"]
    assert "because bot.py uses SQLite" in draft.notices[0]


async def test_a_file_that_cannot_be_parsed_gives_a_warning_and_does_not_stop_the_deploy(tmp_path, monkeypatch) -> None:
    draft = await searched(tmp_path, monkeypatch, {"package.json": "{", "app.js": ""}, "node app.js")
    assert draft.manifest.volumes == ()
    assert draft.notices[0].startswith("warning: cannot search the source for data in local files: package.json:1")
