"""The filter for files that are never published."""

import pytest

from mesh.secret_files import holds_private_key, is_secret_path

KEY = "-----BEGIN PRIVATE KEY-----\n" + "A" * 64 + "\n-----END PRIVATE KEY-----\n"


@pytest.mark.parametrize(
    "path",
    ["a/.env", "prod.env.local", "prod.env.1", "prod.env.2027-01-02.gz", "app.yaml.backup", "terraform.tfstate.backup"],
)
def test_a_secret_file_and_its_copies_are_withheld(path):
    assert is_secret_path(path)


@pytest.mark.parametrize("path", ["a.zarr/.zarray", "a.zarr/0.1", "runtime.env.js", "prod.env.example", "jquery.1.2"])
def test_a_file_that_only_looks_alike_is_published(path):
    assert not is_secret_path(path)


@pytest.mark.parametrize("before", ["", "# the server's key\n", "client\nremote example.com\n<key>\n", "key: |\n  "])
def test_a_private_key_is_found_among_other_text(before):
    assert holds_private_key((before + KEY).encode())


def test_a_manual_may_show_the_form_of_a_key():
    assert not holds_private_key(b"Paste your key:\n-----BEGIN PRIVATE KEY-----\n...\n-----END PRIVATE KEY-----\n")
