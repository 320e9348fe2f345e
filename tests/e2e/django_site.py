"""Uses django-storages as a site would, with default settings: `python -m tests.e2e.django_site BUCKET FOLDER [ACL]`.

boto3 takes the key and the endpoint from the environment. A step that fails raises.
"""

from __future__ import annotations

import os
import random
import ssl
import sys
import urllib.request
from io import StringIO
from pathlib import Path

import django
from django.conf import settings
from django.core.files.base import ContentFile
from django.core.files.storage import storages
from django.core.management import call_command

ROW = random.Random(1).randbytes(100_003)
ROWS = 60
"""The first part of a streamed write ends with the row that passes 5 MiB, so its size is not a whole MiB."""


def fetch(url: str) -> tuple[str, bytes]:
    trust = ssl.create_default_context(cafile=os.environ.get("AWS_CA_BUNDLE"))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))
    with opener.open(url, timeout=60) as response:
        return response.headers["content-type"], response.read()


def use_media() -> None:
    media = storages["default"]
    name = media.save("notes/café + 100%.txt", ContentFile(b"hello"))
    assert media.exists(name) and not media.exists("notes/other.txt") and media.size(name) == 5
    with media.open(name) as file:
        assert file.read() == b"hello"
    assert fetch(media.url(name)) == ("text/plain", b"hello")
    assert media.get_modified_time(name).year >= 2025

    with media.open("export.bin", "wb") as file:
        for _ in range(ROWS):
            file.write(ROW)
    with media.open("export.bin") as file:
        assert file.read() == ROW * ROWS

    assert media.listdir("") == (["notes"], ["export.bin"])
    assert media.listdir("notes") == ([], ["café + 100%.txt"])
    media.delete(name)
    media.delete(name)
    assert not media.exists(name)


def collect_static(folder: Path) -> None:
    (folder / "css").mkdir(parents=True)
    (folder / "css" / "site.css").write_text("body {}")
    os.utime(folder / "css" / "site.css", (1_000_000, 1_000_000))
    for expected in ("1 static file copied", "1 unmodified"):
        call_command("collectstatic", "--no-input", stdout=(output := StringIO()))
        assert expected in output.getvalue(), output.getvalue()
    assert fetch(storages["staticfiles"].url("css/site.css")) == ("text/css", b"body {}")


def main(bucket: str, folder: str, acl: str = "") -> None:
    settings.configure(
        INSTALLED_APPS=["django.contrib.staticfiles"],
        AWS_DEFAULT_ACL=acl or None,
        AWS_QUERYSTRING_AUTH=acl != "public-read",
        STATIC_URL="/static/",
        STATICFILES_DIRS=[folder],
        STORAGES={
            alias: {"BACKEND": "storages.backends.s3.S3Storage", "OPTIONS": {"bucket_name": bucket, "location": place}}
            for alias, place in (("default", "media"), ("staticfiles", "static"))
        },
    )
    django.setup()
    use_media()
    collect_static(Path(folder))


if __name__ == "__main__":
    main(*sys.argv[1:])
