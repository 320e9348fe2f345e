import os

import dj_database_url

SECRET_KEY = os.environ["SECRET_KEY"]
DATABASES = {"default": dj_database_url.config(conn_max_age=60, conn_health_checks=True)}
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = ["entries"]
ROOT_URLCONF = "entries.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TIME_ZONE = "UTC"
