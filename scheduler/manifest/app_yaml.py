"""The app.yaml that a deploy carries from the request to the release."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from scheduler.manifest.manifest import Manifest
    from scheduler.manifest.yaml_nodes import Node


class AppYaml:
    """The text of an app.yaml, and what it says. The text is parsed once, on first use.

    A release stores the text, and some texts are valid only together with the app's stored settings. So `manifest`
    and `settings` raise ManifestError, and the constructor does not. They also load the reader, because PyYAML costs
    2 MiB and only deploys need it.
    """

    def __init__(self, text: str) -> None:
        self.text = text

    @cached_property
    def manifest(self) -> Manifest:
        from scheduler.manifest.manifest_reader import check_size, manifest_of

        check_size(self.text)
        return manifest_of(self._tree)

    @cached_property
    def settings(self) -> Mapping[str, str]:
        """The keys that the text names, as `freecloud apps set` takes them."""
        from scheduler.manifest.flat_yaml import flat_keys

        return flat_keys(self._tree)

    @cached_property
    def _tree(self) -> Node:
        from scheduler.manifest.yaml_nodes import read_tree

        return read_tree(self.text)
