"""The addresses that a detected app gets in place of those on its developer's machine."""

from __future__ import annotations

import subprocess

import pytest

from daemon.deploys.steps.servers import variables_for
from scheduler.manifest.servers import SERVERS
from tests.unit.daemon.test_detection import detected, manifest, package
from tests.unit.daemon.test_detection_parts import EXPRESS, LISTENS, NEXT, VITE, inside

EXAMPLE = """
CORS_ORIGIN=http://localhost:5173,http://localhost:4173
BETTER_AUTH_URL="http://localhost:3000/api/auth"
APP_URL=http://127.0.0.1:3000/
OLLAMA_URL=http://localhost:11434
BASE_URL=http://localhost:11434/v1
SITE_URL=http://localhost/$(reboot)
"""


def exported(command: str, given: dict[str, str]) -> dict[str, str]:
    script = f"{command.partition(';')[0]}; /usr/bin/env"
    lines = subprocess.run(["/bin/sh", "-c", script], env=given, capture_output=True, text=True, check=True).stdout
    pairs = (line.partition("=") for line in lines.splitlines())
    return {name: value for name, _, value in pairs if name.endswith(("_URL", "_ORIGIN"))}


def test_variables_that_name_the_app_follow_its_url_unless_they_have_a_value() -> None:
    files = inside("server", EXPRESS | {".env.example": EXAMPLE}) | inside("client", VITE)
    found = manifest(files)
    assert found.url_variable == "CORS_ORIGIN"
    given = {"CORS_ORIGIN": "https://shop.test", "APP_URL": "https://own.test"}
    assert exported(found.command, given) == given | {"BETTER_AUTH_URL": "https://shop.test/api/auth"}
    assert manifest(files, secrets=["CORS_ORIGIN"]).url_variable == "APP_URL"


def test_an_api_without_pages_is_not_its_own_front_end() -> None:
    found = manifest(EXPRESS | {".env.example": EXAMPLE})
    assert found.url_variable == "APP_URL"
    assert "CORS_ORIGIN" not in found.command


def test_the_build_of_a_rendering_server_gets_the_example() -> None:
    found = manifest(NEXT | {".env.example": "NEXTAUTH_URL=http://localhost:3000"})
    assert (found.url_variable, found.command) == ("NEXTAUTH_URL", "npm start")
    assert exported(found.build, {}) == {"NEXTAUTH_URL": "http://localhost:3000"}


@pytest.mark.parametrize(
    "files",
    [
        EXPRESS | {".env": "APP_URL=https://shop.test"},
        EXPRESS | {"Procfile": "worker: node index.js"},
        {"bot.py": "run()"},
    ],
)
def test_an_app_that_has_a_url_or_may_get_none_is_left_alone(files: dict[str, str]) -> None:
    assert manifest(files | {".env.example": "APP_URL=http://localhost:3000"}).url_variable == ""


@pytest.mark.parametrize(
    ("code", "scheme", "expected"),
    [
        ('import { sql } from "bun"', "postgres", True),
        ("import { drizzle } from 'drizzle-orm/bun-sql'", "postgresql", True),
        ('import { SQL } from "bun"', "mysql", False),
        ('import { serve } from "bun"', "postgres", False),
    ],
)
def test_the_driver_of_the_runtime_gets_a_database(code: str, scheme: str, expected: bool) -> None:
    files = package("hono", scripts={"start": "bun index.ts"}) | {"index.ts": code}
    found = detected(files | {".env.example": f"DATABASE_URL={scheme}://localhost/shop"})
    assert any(choice["key"] == "database" for choice in found["choices"]) == expected


def test_a_sign_in_library_gets_a_key_unless_it_has_one() -> None:
    files = package("hono", "better-auth") | {"index.js": LISTENS}
    assert manifest(files).generated_secrets == ("BETTER_AUTH_SECRET",)
    assert manifest(files, secrets=["BETTER_AUTH_SECRET"]).generated_secrets == ("BETTER_AUTH_SECRET",)
    assert manifest(files | {".env.example": "AUTH_SECRET="}).generated_secrets == ("AUTH_SECRET",)
    assert not manifest(files, secrets=["AUTH_SECRET"]).generated_secrets
    assert not manifest(files | {".env.production": "BETTER_AUTH_SECRET=own"}).generated_secrets


def test_migrations_get_the_address_under_their_own_name() -> None:
    files = package("express", "pg", "drizzle-kit", scripts={"start": "node index.js"}) | {
        "index.js": "connect(process.env.POSTGRES_URL || process.env.DATABASE_URL)",
        "drizzle.config.ts": "export default {dialect: 'postgresql', dbCredentials: {url: process.env.POSTGRES_URL}}",
        "drizzle/0000_first.sql": "",
        "drizzle/meta/_journal.json": "{}",
    }
    release = manifest(files).release_command
    assert release.endswith("drizzle-kit migrate")
    assert exported(release, {"DATABASE_URL": "own"})["POSTGRES_URL"] == "own"


def test_a_script_that_runs_the_build_is_preferred_to_the_source() -> None:
    scripts = {"build": "tsc", "dev": 'tsc-watch --onSuccess "node ./dist/index.js"'}
    assert manifest(package("express", scripts=scripts) | {"src/index.ts": LISTENS}).command == "node dist/index.js"


@pytest.mark.parametrize(
    ("present", "has_parts"),
    [
        ({}, True),
        ({"REDIS_HOST": "localhost"}, True),
        ({"REDIS_HOST": "former", "REDIS_URL": "redis://former:6379"}, True),
        ({"REDIS_HOST": "cache.test"}, False),
    ],
)
def test_redis_gives_the_parts_of_its_url(present: dict[str, str], has_parts: bool) -> None:
    url = "redis://:a%2Fb@shop-redis:6379"
    parts = {"REDIS_HOST": "shop-redis", "REDIS_PORT": "6379", "REDIS_PASSWORD": "a/b"}
    assert variables_for(SERVERS["redis"], "shop-redis", 6379, "a/b", {}, present) == {"REDIS_URL": url} | (
        parts if has_parts else {}
    )
