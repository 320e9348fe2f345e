"""The tests' package cache downloads each file once, and works without its registries afterwards."""

import os
import time

import httpx
import pytest

from tests.e2e.uplink import in_the_machines_network
from tests.tools.conda_channel import conda_channel
from tests.tools.package_cache import INDEX_AGE_S, LINK, package_cache
from tests.tools.package_index import package_index

pytestmark = pytest.mark.nightly


def fetch_one_of_each(cache, archive):
    with httpx.Client(trust_env=False) as client:

        def get(url):
            return client.get(url).raise_for_status()

        page, npm = cache.environment["PIP_INDEX_URL"] + "greeting/", cache.environment["NPM_CONFIG_REGISTRY"]
        tarball = get(f"{npm}greeting").json()["versions"]["1.0.0"]["dist"]["tarball"]
        assert tarball.startswith(npm)
        conda = cache.environment["FREECLOUD_PACKAGE_MIRROR"]
        assert client.get(f"{conda}/noarch/repodata.json.zst").status_code == 404
        urls = (page + LINK.findall(get(page).text)[0], tarball, f"{conda}/noarch/{archive}")
        return [get(url).content for url in urls]


def test_a_second_run_downloads_nothing_and_an_old_index_outlives_its_registry(tmp_path):
    with in_the_machines_network(), package_index() as index, conda_channel() as channel:
        archive = channel.publish("tool", "1.0")
        registries = {"pypi": index.pip_url, "npm": index.npm_url, "conda": channel.url}
        wheel = "/simple/greeting/greeting-1.0-py3-none-any.whl"
        expected = [index.files[wheel], index.files["/npm/greeting.tgz"], channel.contents[archive]]
        with package_cache(tmp_path, registries.get) as cache:
            assert fetch_one_of_each(cache, archive) == expected
        with package_cache(tmp_path, registries.get) as cache:
            assert fetch_one_of_each(cache, archive) == expected
            assert cache.downloads == []

    for file in tmp_path.iterdir():
        os.utime(file, (0, time.time() - 2 * INDEX_AGE_S))
    with package_cache(tmp_path, registries.get) as cache:
        assert fetch_one_of_each(cache, archive) == expected
        assert {url.rstrip("/").rpartition("/")[2] for url in cache.downloads} == {"greeting", "repodata.json.zst"}
        assert httpx.get(f"{cache.url}/unknown", trust_env=False).status_code == 502
