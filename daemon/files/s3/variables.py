"""Builds the environment variables with which an app reaches the S3 bucket that its manifest requests."""

from __future__ import annotations

from daemon.config.api_urls import s3_origin
from daemon.config.config import Config, is_loopback
from daemon.documents.status import Addresses
from daemon.secrets.bucket_variables import key_variables
from daemon.sql.sql_access import here

PUBLIC_URL = "FREECLOUD_S3_URL"
"""The endpoint that an app signs URLs for, so that browsers on other machines can use them."""


def bucket_variables(record: str, config: Config, addresses: Addresses) -> dict[str, str]:
    """Return the variables for an app's decrypted key. The app uses plain HTTP, so it needs no certificate."""
    variables = key_variables(record, f"http://{here(addresses['s3'])}")
    if config.api.s3_url or not is_loopback(addresses["s3"]):
        variables[PUBLIC_URL] = s3_origin(config, addresses)
    return variables
