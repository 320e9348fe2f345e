"""Completes a container's manifest with its images, and with the settings that follow from them. No I/O."""

from __future__ import annotations

import shlex
import signal
from collections.abc import Sequence
from dataclasses import replace

from mesh.errors import UsageError
from scheduler.images.config import ImageConfig, ImageHealth
from scheduler.manifest.container_spec import DEADLINE_S, Image
from scheduler.manifest.manifest import AppKind, Manifest
from scheduler.manifest.words import words_of

COMMAND_S = 30.0
"""Docker's default for both the interval and the timeout of a health command."""

DEFAULT_PORT = 8080
HTTP_PORTS = (80, 8080, 8000, 3000, 5000)
"""The order of preference among several exposed ports."""


def with_images(manifest: Manifest, images: Sequence[Image], config: ImageConfig) -> tuple[Manifest, list[str]]:
    """Return the manifest for a release of these images, and notices for the user.

    Raises:
        UsageError: Neither the image nor the manifest has a command.
    """
    container, network, notices = manifest.container, manifest.network, []
    assert container is not None
    is_job = manifest.replicas == 0 and bool(manifest.release_command or manifest.cron)
    if not is_job and not arguments_of(container.named, container.entrypoint, manifest.command, config):
        raise UsageError(f"the image of {manifest.name} has no command", hint="add `command` to app.yaml")
    if "port" not in container.named and manifest.kind is not AppKind.WORKER:
        port, doubt = _port(manifest, config)
        publish = tuple((outer, inner or port) for outer, inner in network.publish)
        if doubt and (manifest.kind is AppKind.WEB or publish != network.publish):
            notices.append(f"{doubt}, so the app must listen on port {port}; set `port` to choose another")
        network = replace(network, port=port, publish=publish)
    container = replace(container, images=tuple(sorted(images, key=lambda image: image.architecture)))
    stop = manifest.stop if "stop.signal" in container.named else replace(manifest.stop, signal=_signal(config))
    return _with_health(replace(manifest, container=container, network=network, stop=stop), config), notices


def _with_health(manifest: Manifest, config: ImageConfig) -> Manifest:
    """Take the health command and its timing from the manifest, or else the image, or else Docker's defaults."""
    container, health, given = manifest.container, manifest.health, config.health or ImageHealth(())
    assert container is not None
    named = container.named
    command = container.health_command if "health.command" in named or health.path else shlex.join(given.command)
    if not command:
        return manifest
    if "health.interval" not in named:
        health = replace(health, interval_s=min(max(given.interval_s or COMMAND_S, 1.0), 3600.0))
    if "health.timeout" not in named:
        health = replace(health, timeout_s=min(given.timeout_s or COMMAND_S, 600.0))
    if "health.unhealthy_after" not in named:
        health = replace(health, unhealthy_after=min(given.retries or health.unhealthy_after, 1000))
    start_s = container.health_start_s if "health.start_period" in named else min(given.start_s, 3600.0)
    rollout = manifest.rollout
    if not manifest.deadline_set:
        patience_s = min(health.interval_s * health.unhealthy_after, 3600.0)
        rollout = replace(rollout, deadline_s=start_s + max(DEADLINE_S, patience_s))
    container = replace(container, health_command=command, health_start_s=start_s)
    return replace(manifest, container=container, health=health, rollout=rollout)


def _signal(config: ImageConfig) -> str:
    """Return the name of the image's stop signal. One without a portable name, such as SIGRTMIN+3, becomes SIGTERM."""
    name = config.stop_signal.upper().removeprefix("SIG")
    return next((each.name for each in signal.Signals if name in (each.name[3:], str(each.value))), "SIGTERM")


def arguments_of(named: Sequence[str], entrypoint: str, command: str, config: ImageConfig) -> tuple[str, ...]:
    """Combine an entrypoint and a command as Docker does: a given entrypoint also replaces the image's command."""
    first = words_of(entrypoint) if "entrypoint" in named else config.entrypoint
    is_replaced = bool(command) or "command" in named or "entrypoint" in named
    return (*first, *(words_of(command) if is_replaced else config.command))


def _port(manifest: Manifest, config: ImageConfig) -> tuple[int, str]:
    """Choose the port of an app without `port`. Also return why that is a guess, if it is one."""
    own, default = dict(manifest.env).get("PORT", ""), dict(config.environment).get("PORT", "")
    if _is_port(own):
        return int(own), ""
    if len(config.ports) == 1:
        return config.ports[0], ""
    if _is_port(default):
        return int(default), ""
    if not config.ports:
        return DEFAULT_PORT, "the image exposes no port"
    port = next((port for port in HTTP_PORTS if port in config.ports), DEFAULT_PORT)
    others = [each for each in config.ports if each not in (22, 443)] or config.ports
    return port if port in config.ports else others[0], f"the image exposes {', '.join(map(str, config.ports[:10]))}"


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= 5 and 0 < int(text) < 65536
