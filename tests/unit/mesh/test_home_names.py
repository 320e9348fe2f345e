"""Which host names belong to a home network."""

import pytest

from mesh.home_names import is_home_name


@pytest.mark.parametrize(
    "name",
    ["nas", "wiki.home.arpa", "home.arpa", "*.home.arpa", "Pi.LOCAL.", "a.b.lan/wiki", "x.internal", "nas.fritz.box"],
)
def test_a_home_network_name_is_recognised(name):
    assert is_home_name(name)


@pytest.mark.parametrize("name", ["example.com", "*.example.com", "lan.example.com", "example.com/a.lan", "charts.net"])
def test_a_public_name_is_not(name):
    assert not is_home_name(name)
