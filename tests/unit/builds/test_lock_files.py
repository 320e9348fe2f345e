"""What is recorded of the lock files of Bundler, Cargo, Bun and the like. The samples have those programs' layout."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from scheduler.builds.lock_addresses import Addresses
from scheduler.builds.lock_files import FORMATS, changed_files, read_lock_files, versions_in
from scheduler.manifest.manifest import Packages

GEMS = """PATH
  remote: .
  specs:
    own (0.3.0)
      rack (>= 2)

GEM
  remote: https://rubygems.org/
  specs:
    nokogiri (1.16.0-arm64-darwin)
      racc (~> 1.4)
    rack (3.1.0)

DEPENDENCIES
  rack (~> 3)
"""
CRATES = """[[package]]
name = "own"
version = "0.1.0"
dependencies = []

[[package]]
name = "syn"
version = "1.0.9"
source = "registry+https://github.com/rust-lang/crates.io-index"

[[package]]
name = "syn"
version = "2.0.1"
source = "registry+https://github.com/rust-lang/crates.io-index"
"""
BUN = """  "packages": {
    "@s/a": ["@s/a@1.2.0", "", {}, "sha512-AA=="],
    "b": ["b@git+https://token@git.example/b.git#ab12", {}, "ab12"],
    "own": ["own@workspace:apps/own"],
"""
SAMPLES = {
    "Gemfile.lock": (GEMS, {"nokogiri": "1.16.0", "rack": "3.1.0"}),
    "Cargo.lock": (CRATES, {"syn": "1.0.9,2.0.1"}),
    "bun.lock": (BUN, {"@s/a": "1.2.0", "b": "ab12"}),
    "go.mod": (
        "module own\n\nrequire a.example/a v1.0.0\n\nrequire (\n\tb.example/b v0.2.0 // indirect\n)\n",
        {"a.example/a": "v1.0.0", "b.example/b": "v0.2.0"},
    ),
    "composer.lock": ('  "name": "s/a",\n  "version": "v1.2.0",\n  "name": "Ada",\n  "role": "x"', {"s/a": "v1.2.0"}),
    "deno.lock": (
        '    "npm:b@2": "2.0.0",\n    "@s/a@1.2.0": {\n    },\n    "b@2.0.0_c@1.0.0": {\n',
        {"@s/a": "1.2.0", "b": "2.0.0"},
    ),
    "mix.lock": (
        '%{\n  "a": {:hex, :a, "1.2.0", "ff"},\n  "b": {:git, "https://git.example/b", "ab12", []},\n}',
        {"a": "1.2.0", "b": "ab12"},
    ),
}


@pytest.mark.parametrize("lock_format", FORMATS, ids=lambda each: each.name)
def test_the_versions_are_read_without_the_sources_own_packages(lock_format):
    text, expected = SAMPLES[lock_format.name]
    assert versions_in(lock_format, [text]) == expected


def read(source, files, build="bundle install", bundle="source"):
    for name, text in files.items():
        (source / name).parent.mkdir(exist_ok=True)
        (source / name).write_text(text)
    (found,) = read_lock_files(source, SimpleNamespace(build=build, bundle=bundle, node_lists=(), packages=Packages()))
    return found


def test_a_lock_file_is_recorded_only_if_the_build_has_chosen_versions(tmp_path):
    files = read(tmp_path, {"Gemfile": "", "Gemfile.lock": GEMS, "docs/Gemfile": ""})
    (tmp_path / "Gemfile.lock").write_text(GEMS.replace("arm64-darwin", "x86_64-linux"))
    assert changed_files(tmp_path, files) == {}
    (tmp_path / "docs/Gemfile.lock").write_text(GEMS)
    assert list(changed_files(tmp_path, files)) == ["docs/Gemfile.lock"]
    (tmp_path / "Gemfile.lock").write_text(GEMS.replace("3.1.0", "3.2.0"))
    assert list(changed_files(tmp_path, files)) == ["Gemfile.lock", "docs/Gemfile.lock"]


def test_a_change_of_the_code_chooses_versions_again_only_where_imports_choose_them(tmp_path_factory):
    ruby, go = tmp_path_factory.mktemp("ruby"), tmp_path_factory.mktemp("go")
    first = read(ruby, {"Gemfile": "gem 'a'"}).listed
    assert read(ruby, {"app.rb": "1"}, bundle="next").listed == first
    assert read(ruby, {"Gemfile": "gem 'b'"}).listed != first
    assert read(go, {"go.mod": ""}).listed != read(go, {}, bundle="next").listed


@pytest.mark.parametrize(
    ("command", "is_update"),
    [("bundle update rack", True), ("go get ./...", True), ("mix deps.get", False), ("cargo build --release", False)],
)
def test_a_command_that_asks_for_the_newest_versions_is_recognized(command, is_update):
    assert any(re.search(each.update, command) for each in FORMATS) == is_update


def test_a_record_has_no_secret_and_each_node_fills_in_its_own():
    def addresses(token, registry):
        manifests = [
            """source "https://bob:#{ENV['TOKEN']}@gems.example"\ngem "a", git: "https://literal@git.example"""
        ]
        return Addresses(manifests, {"MODE": "production"}, {"TOKEN": token, "WORD": "rubygems"}, registry)

    def lock(token, registry, login=""):
        return (
            f'remote: https://bob:{token}@gems.example/\nremote: https://gems.example/{token}/production\n"rubygems"\n'
            f'https://literal@git.example\nssh://git@git.example/a\n"{registry}/a/-/a-1.tgz"\nhttps://{login}x.example'
        )

    first = addresses("first-token", {"registry": "http://owner:word@mirror.example/npm/"})
    hidden = first.hide(lock("first-token", "http://owner:word@mirror.example/npm", "node:password@"))
    assert not [word for word in ("first-token", "literal", "bob", "owner", "mirror", "password") if word in hidden]
    assert addresses("next-token", {}).fill_in(hidden) == lock("next-token", "https://registry.npmjs.org")
    assert addresses("t", {"registry": "https://near.example"}).fill_in(hidden) == lock("t", "https://near.example")
