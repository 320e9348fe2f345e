"""A failed transfer names its file once."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cli.storage.parallel import in_parallel
from mesh.errors import FailedError


@pytest.mark.parametrize(
    ("key", "what", "prefix"),
    [
        ("big", "big changed while it was being uploaded", ""),
        ("logs/big", "/var/big changed while it was being uploaded", ""),
        ("big", "cannot read ./big", ""),
        ("other", "big changed while it was being uploaded", "other: "),
        ("copy", "cannot store a second copy", "copy: "),
    ],
)
def test_the_key_precedes_only_an_error_that_does_not_name_the_file(key: str, what: str, prefix: str) -> None:
    with pytest.raises(FailedError) as failed:
        in_parallel([key], Mock(side_effect=FailedError(what)), "uploaded", Mock(), names=[key])
    assert failed.value.what == prefix + what
