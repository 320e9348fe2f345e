"""Django: its own apps are migrated, a group is managed in the admin, and all is undone; prints what comes back."""

from __future__ import annotations

import os

import django
from django.conf import settings
from django.contrib import admin, auth
from django.core.management import call_command
from django.db import connection
from django.test import Client
from django.urls import path

settings.configure(
    SECRET_KEY="of tests",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    STATIC_URL="/static/",
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "sessions", "messages")],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}],
)
django.setup()
urlpatterns = [path("", admin.site.urls)]

FORMS = {
    "/login/": {"username": "ada", "password": "right"},
    "/auth/group/add/": {"name": "visitors", "permissions": [1, 2]},
    "/auth/group/1/change/": {"name": "old visitors", "permissions": [2, 3]},
    "/auth/group/1/delete/": {"post": "yes"},
}

PAGES = (
    "/auth/group/?q=VISIT",
    "/auth/group/1/history/",
    "/auth/user/?is_staff__exact=1&_facets=1",
    "/auth/user/1/change/",
)


def main() -> None:
    call_command("migrate")
    call_command("inspectdb")
    auth.get_user_model().objects.create_superuser("ada", password="right")
    browser = Client()
    for address, form in FORMS.items():
        assert browser.post(address, form).status_code == 302, address
        for page in PAGES:
            answer = browser.get(page)
            print(page, answer.status_code, answer.content.count(b"visitors"))
    call_command("migrate", "contenttypes", "zero")
    print(connection.introspection.table_names())


if __name__ == "__main__":
    main()
