"""Values that look secret are never shown, and their masks are never stored."""

import pytest

from mesh.errors import UsageError
from scheduler.manifest.masking import masked_setting, refuse_masked
from scheduler.manifest.settings import Change


@pytest.mark.parametrize(
    ("key", "value", "shown"),
    [
        *((f"env.{name}", "hunter2", "*") for name in ("DB_PASSWORD", "apiKey", "PGPASS", "JWT_SECRET", "SMTP_PW")),
        *((f"env.{name}", "hunter2", "*") for name in ("GITHUB_TOKEN", "API_KEYS", "HASH_SALT", "DATABASE_URL")),
        ("env.SLACK_WEBHOOK_URL", "https://hooks.example.com/hunter2", "*"),
        ("env.DATABASE_URL", "postgres://ada:hunter2@db:5432/shop", "postgres://ada:*@db:5432/shop"),
        ("env.CACHE", "redis://:hun/ter@2@cache/0", "redis://:*@cache/0"),
        ("env.SMTP_URL", "smtp://ada@example.com:hunter2@mail:587", "smtp://ada@example.com:*@mail:587"),
        ("command", "mysqldump -u ada -phunter2 shop", "mysqldump -u ada -p* shop"),
        ("command", "curl -H 'Authorization: Bearer hunter2' a", "curl -H 'Authorization: Bearer *' a"),
        ("env.SENTRY_DSN", "https://hunter2@sentry.example.com/1", "https://*@sentry.example.com/1"),
        ("env.DB", "jdbc:postgresql://db/a?password=hunter2&ssl=true", "jdbc:postgresql://db/a?password=*&ssl=true"),
        ("env.DB", "Server=db;Password=hunter2;Database=a", "Server=db;Password=*;Database=a"),
        ("env.CONFIG", '{"token": "hunter2 \\" x", "mode": "a"}', '{"token": *, "mode": "a"}'),
        ("env.JAVA_OPTS", "-Xmx1g -Ddb.password=hunter2", "-Xmx1g -Ddb.password=*"),
        ("command", "API_KEY='hunter2 x' serve --port 80 --password hunter2", "API_KEY=* serve --port 80 --password *"),
        ("command", "sh -c 'serve --token=hunter2'", "sh -c 'serve --token=*'"),
        ("cron", '[{"command": "sync --token \\"hunter2\\""}]', '[{"command": "sync --token *"}]'),
        ("dockerfile", '{"args": {"NPM_TOKEN": "hunter2"}}', '{"args": {"NPM_TOKEN": *}}'),
    ],
)
def test_a_secret_is_hidden_and_its_mask_cannot_be_stored(key, value, shown):
    masked = masked_setting(key, value)
    assert masked == shown.replace("*", "(hidden)")
    for change in (Change(key, None, value), Change(key, value, None), Change(key, value, value.replace("2", "3"))):
        assert "hunter" not in str(change)
    with pytest.raises(UsageError, match="cannot set"):
        refuse_masked({key: masked})
    refuse_masked({key: value})


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("env.MODE", "live"),
        ("env.KEYBOARD", "de"),
        ("env.AUTHOR", "Ada (hidden)"),
        ("env.PASSWORD_FILE", "/run/secrets/db"),
        ("env.PASSWORD_LOGIN", "false"),
        ("env.DATABASE_URL", "sqlite:///data/app.db"),
        ("env.FEED", "https://example.com:8443/@ada?mail=a@example.com"),
        ("command", 'serve --password "$PASSWORD" --db postgres://ada:$PASS@db/a --no-password --port 80'),
        ("command", 'mysql -p$PASS; mkdir -pv a; curl -H "Authorization: Bearer $TOKEN" ssh://git@host:22/a@b'),
        ("http.password", "SITE_PASSWORD"),
        ("secret_files", '{"key": "TLS_KEY"}'),
    ],
)
def test_other_values_are_shown(key, value):
    assert masked_setting(key, value) == value
    refuse_masked({key: value})
