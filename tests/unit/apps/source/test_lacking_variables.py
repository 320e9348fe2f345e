"""A deploy names the variables of `.env.example` that the app would lack, however that file was typed."""

from __future__ import annotations

import pytest

from daemon.apps.detection.env_example import Lacking, read_example
from daemon.apps.source.lacking_variables import lacking_variables, read_examples
from tests.unit.apps.source.test_pack import write
from tests.unit.daemon.test_detection import manifest, package

MANIFEST = "name: shop\ncommand: npm start\n"


def lacking(folder, more="", stored=(), secrets=()):
    examples = read_examples(folder, pytest.fail)
    return lacking_variables(folder, examples, MANIFEST + more, dict(stored), secrets)


@pytest.mark.parametrize(
    "text",
    [
        "API_KEY=\nLOG_LEVEL=info",
        "\ufeffexport API_KEY = ''  # ask us\r\n\tLOG_LEVEL=\"info\"\r\n",
        "Copy this file to .env\nNote: keep it secret\n# OLD=1\nAPI_KEY\nLOG_LEVEL: info\n",
        "API_KEY=# from the console\rLOG_LEVEL=“info” # or debug\r",
    ],
)
def test_an_example_is_read_as_people_type_it(text):
    assert read_example(text) == {"API_KEY": "", "LOG_LEVEL": "info"}


def test_a_value_on_several_lines_hides_no_variable_and_adds_none():
    assert list(read_example('KEY="-----BEGIN\nAB_CD=\n-----END"\nOPEN="x\nLAST="y"\n')) == ["KEY", "OPEN", "LAST"]


def test_only_variables_that_the_app_does_not_get_are_named(tmp_path):
    names = ("PORT", "DATABASE_URL", "IN_ENV", "STORED", "OWN", "MADE", "BUCKET_NAME", "EMPTY")
    text = "".join(f"{name}=\n" for name in names) + "MAIL=<your address>\nPAY_KEY=sk_1\nLOG_LEVEL=info\n"
    write(tmp_path, {".env.sample": text, "api/.env.template": "EMPTY=\nINNER=", "examples/.env.example": "NO="})
    more = "database: true\nbucket: files\nenv: {IN_ENV: a}\ngenerated_secrets: [MADE]\n"
    assert lacking(tmp_path, more, {"env.STORED": "a"}, ["OWN"]) == [
        Lacking(".env.sample", ["EMPTY", "MAIL", "PAY_KEY"], ["LOG_LEVEL"]),
        Lacking("api/.env.template", ["INNER"], []),
    ]
    assert lacking(tmp_path, "untrusted: true\n") == []


def test_an_env_file_counts_only_if_it_is_uploaded(tmp_path):
    write(tmp_path, {".env.example": "API_KEY=", ".env": "API_KEY=1"})
    assert lacking(tmp_path) == []
    write(tmp_path, {".gitignore": ".env*"})
    assert lacking(tmp_path) == [Lacking(".env.example", ["API_KEY"], [])]


def test_an_unreadable_example_is_a_warning(tmp_path):
    (tmp_path / ".env.example").write_bytes(b"\0\1")
    warnings = []
    assert read_examples(tmp_path, warnings.append) == {}
    assert "cannot check the variables of .env.example" in warnings[0]


def test_a_key_for_signing_is_generated():
    files = {**package(scripts={"start": "node a.js"}), ".env.example": "JWT_SECRET=abc\nGITHUB_SECRET=\n"}
    assert manifest(files).generated_secrets == ("JWT_SECRET",)
