"""The stored form of `listen` and `kind: auto`."""

from __future__ import annotations

from typing import Literal

from mesh.dataclass import dataclass

AUTO = "auto"
FOUND_WEB: Literal["web"] = "web"
FOUND_WORKER: Literal["worker"] = "worker"


@dataclass(frozen=True, slots=True)
class Listening:
    """The two settings, with the nodes' findings. The leader writes those into the stored release."""

    is_followed: bool = False  # the app may listen on a port of its own instead of $PORT
    port: int = 0  # that port; 0 for `auto`
    is_kind_auto: bool = False
    found_kind: str = ""  # `Manifest.kind` is the same, or WEB while this is empty
    found_port: int = 0  # 0 if the app listens on $PORT
    is_settled: bool = False  # no further port is considered, even while the found one is closed

    @property
    def may_be_worker(self) -> bool:
        return self.is_kind_auto and self.found_kind != FOUND_WEB
