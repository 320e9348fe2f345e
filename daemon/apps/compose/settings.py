"""Translates the keys of a service that depend on neither other services nor the mesh into manifest keys."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from dataclasses import replace

from daemon.apps.compose import keys
from daemon.apps.compose.files import REMOTE, Files, path_of
from daemon.apps.compose.nodes import Node, Scope
from daemon.apps.compose.problems import Ignored
from daemon.apps.compose.sources import PathKind
from daemon.apps.compose.values import bytes_of, flag_of, integer_of, number_of, seconds_of, variable_of, words_of
from mesh.sizes import manifest_size
from scheduler.manifest.container_spec import CAPABILITIES, HOST_GATEWAY, ULIMITS
from scheduler.manifest.manifest import GRACE_S_MAX, MIB
from scheduler.manifest.resources import MEMORY_BYTES_MIN
from scheduler.manifest.stop import LINUX_SIGNALS

Settings = dict[str, Node]

_SIGNALS = {str(number): name for number, name in enumerate(LINUX_SIGNALS, 1)}
_REAL_TIME_SIGNAL = re.compile(r"(SIG)?RTM(IN|AX)([+-][0-9]{1,2})?|3[4-9]|[45][0-9]|6[0-4]", re.IGNORECASE)
_DEFAULT_IN_DOCKER = ("AUDIT_WRITE", "MKNOD")  # without effect in a user namespace
_TEXTS = {"user": "user", "working_dir": "workdir", "hostname": "hostname", "platform": "platform"}


def size_text(size_bytes: int) -> str:
    """Write a size for a manifest, rounded up to whole KiB."""
    return manifest_size(-(-size_bytes // 1024) * 1024)


class SettingsReader:
    def __init__(self, name: str, service: Node, files: Files) -> None:
        self._name = name
        self._service = service
        self._files = files
        self._report = files.report

    def read(self) -> Settings:
        settings: Settings = {}
        parts: tuple[Callable[[], Settings], ...] = (
            self._image, self._commands, self._simple, self._health, self._stop, self._deploy, self._capabilities,
            self._extra_hosts, self._restart, self._ulimits,
        )  # fmt: skip
        for part in parts:
            with self._report.collecting():
                settings |= part()
        return settings

    def _image(self) -> Settings:
        build = self._service.get("build")
        if build is None or self._is_pulled(build):
            if (image := self._service.get("image")) is None:
                raise self._service.refusal("the service has neither `image` nor `build`")
            return {"image": image.made(image.text())}
        keys.BUILD.check(build, self._report, self._name)
        context = self._files.existing(build.get("context") or build.made("."), PathKind.FOLDER, PathKind.EMPTY_FOLDER)
        file = build.get("dockerfile") or build.made("Dockerfile")
        if (inline := build.get("dockerfile_inline")) and inline.text():
            if build.get("dockerfile"):
                raise inline.refusal("give `dockerfile` or `dockerfile_inline`, not both")
            entries = {"text": inline.made(inline.text()), "context": build.made(context)}
        else:
            file = file.made(posixpath.normpath(posixpath.join(context, file.text())))
            path = self._files.existing(replace(file, scope=Scope(".", file.scope.lookup)), PathKind.FILE)
            entries = {"path": file.made(path), "context": build.made(context)}
        if (target := build.get("target")) and target.text():
            entries["target"] = target.made(target.text())
        if args := variables_of(build.at("args")):
            entries["args"] = build.at("args").made(args)
        return {"dockerfile": build.made(entries)}

    def _is_pulled(self, build: Node) -> bool:
        """Decide whether a service that has both `image` and `build` uses the image."""
        if self._service.get("image") is None:
            return False
        if policy := self._service.get("pull_policy"):
            if policy.text() in ("build", "never"):
                return False
            if not re.fullmatch(r"always|missing|if_not_present|refresh|daily|weekly|every_\w+", policy.text()):
                raise policy.invalid("always, never, missing, build, daily, weekly or every_DURATION")
            why = f"its pull_policy is {policy.shown[:40]}"
        elif build.get("dockerfile_inline"):
            return False
        else:
            context, file = build.get("context") or build.made("."), build.get("dockerfile") or build.made("Dockerfile")
            path = posixpath.normpath(posixpath.join(path_of(context), file.text()))
            if REMOTE.match(context.text()) or self._files.kind(path) is not PathKind.MISSING:
                return False
            why = "its Dockerfile is not in the project"
        self._report.note(build.place, f"{self._name} is pulled and not built, because {why}")
        return True

    def _restart(self) -> Settings:
        """Read whether exit status 0 ends the service. Without the key it does, unless the service publishes a port."""
        policy = self._service.at("deploy").at("restart_policy")
        keys.RESTART_POLICY.check(policy, self._report, self._name)
        node = policy.get("condition") or self._service.get("restart")
        if node is None or not node.text():
            if self._service.at("ports").value:
                return {}
            node = self._service.made("no")
        if node.text() in ("always", "unless-stopped", "any"):
            return {}
        if not re.fullmatch(r"no|none|false|on-failure(:[0-9]+)?", node.text().lower()):
            self._report.note(node.place, f"{node.key} has an unknown value, so the service is always restarted")
            return {}
        return {"restart": node.made({"policy": node.made("on-failure")})}

    def _ulimits(self) -> Settings:
        section, limits = self._service.at("ulimits"), {}
        keys.ULIMITS.check(section, self._report, self._name)
        for name, node in section.entries().items():
            if name not in ULIMITS or node.value is None:
                continue
            if isinstance(node.value, dict):
                keys.ULIMIT.check(node, self._report, self._name)
                limits[name] = node.made(f"{_ulimit(node.at('soft'))}:{_ulimit(node.at('hard'))}")
            else:
                limits[name] = node.made(_ulimit(node))
        return {"ulimits": section.made(limits)} if limits else {}

    def _commands(self) -> Settings:
        given = {key: self._service.get(key) for key in ("entrypoint", "command")}
        commands = {key: words_of(node, self._report) for key, node in given.items() if node is not None}
        if "entrypoint" in commands and [word.value for word in commands["entrypoint"].items()] == [""]:
            commands["entrypoint"] = commands["entrypoint"].made([])
        if "command" in commands and not commands["command"].value:  # Docker Engine then uses the image's
            del commands["command"]
        return commands

    def _simple(self) -> Settings:
        settings = {}
        for key, name in _TEXTS.items():
            with self._report.collecting():
                if (node := self._service.get(key)) and (text := _user(node) if key == "user" else node.text()):
                    settings[name] = node.made(text)
        for key in ("read_only", "init"):
            with self._report.collecting():
                if flag_of(self._service.get(key)):
                    settings[key] = self._service.at(key).made(True)
        if (node := self._service.get("shm_size")) and (size := bytes_of(node)):
            settings["shm_size"] = node.made(size_text(max(size, MIB)))
        return settings

    def _health(self) -> Settings:
        check = self._service.at("healthcheck")
        keys.HEALTHCHECK.check(check, self._report, self._name)
        test = check.get("test")
        command = None if test is None else _health_command(test)
        if flag_of(check.get("disable")) or (command is not None and not command.value):
            return {"health": check.made({"command": check.made([])})}
        health = {} if command is None else {"command": command}
        bounds = {"interval": (0.1, 3600), "timeout": (0.05, 600 if health else 60), "start_period": (0.001, 86400)}
        for key, (low, high) in bounds.items():
            with self._report.collecting():
                if (node := check.get(key)) and seconds_of(node):
                    health[key] = self._duration(node, low, high)
        if (node := check.get("retries")) and (retries := integer_of(node)):
            health["unhealthy_after"] = node.made(int(self._within(node, retries, 1, 100, "")))
        return {"health": check.made(health)} if health else {}

    def _stop(self) -> Settings:
        stop = {}
        if (node := self._service.get("stop_signal")) and node.text():
            stop["signal"] = node.made(_SIGNALS.get(node.text(), node.text()))
            if _REAL_TIME_SIGNAL.fullmatch(node.text()):
                self._report.note(node.place, f"{node.key} is changed to SIGTERM, because it is a real-time signal")
                stop["signal"] = node.made("SIGTERM")
        if node := self._service.get("stop_grace_period"):
            stop["grace"] = self._duration(node, 0, GRACE_S_MAX)
        if "signal" in stop and stop["signal"].text().upper() in ("SIGKILL", "KILL", "9"):
            stop = {"grace": stop["signal"].made("0s")}
        return {"stop": next(iter(stop.values())).made(stop)} if stop else {}

    def _deploy(self) -> Settings:
        deploy = self._service.at("deploy")
        keys.DEPLOY.check(deploy, self._report, self._name)
        keys.RESOURCES.check(deploy.at("resources"), self._report, self._name)
        keys.RESERVATIONS.check(reserved := deploy.at("resources").at("reservations"), self._report, self._name)
        keys.LIMITS.check(limits := deploy.at("resources").at("limits"), self._report, self._name)
        settings, resources = {}, {}
        if node := deploy.get("replicas") or self._service.get("scale"):
            settings["replicas"] = node.made(integer_of(node))
        if (node := limits.get("cpus") or self._service.get("cpus") or reserved.get("cpus")) and (
            cpus := number_of(node)
        ):
            resources["cpu"] = node.made(f"{self._within(node, cpus, 0.01, 256, ''):g}")
        if (node := limits.get("memory") or self._service.get("mem_limit")) and node.value != "-1" and bytes_of(node):
            resources |= {"memory": node.made(size_text(bytes_of(node))), "memory_reserved": node.made("auto")}
        if (
            (node := reserved.get("memory") or self._service.get("mem_reservation"))
            and node.value != "-1"
            and bytes_of(node)
        ):
            resources["memory_reserved"] = node.made(size_text(max(bytes_of(node), MEMORY_BYTES_MIN)))
        return settings | ({"resources": next(iter(resources.values())).made(resources)} if resources else {})

    def _capabilities(self) -> Settings:
        settings = {}
        for key in ("cap_drop", "cap_add"):
            names = {item.text().upper().removeprefix("CAP_"): item for item in self._service.at(key).items()}
            for name in [name for name in names if key == "cap_add" and name not in CAPABILITIES]:
                item, hint = names.pop(name), f"a container has at most {', '.join(CAPABILITIES)}"
                if name in _DEFAULT_IN_DOCKER:
                    self._report.ignored.append(Ignored(item.place, self._name, f"cap_add {name}"))
                    continue
                what = f"the capability {item.shown[:40]} is not supported"
                self._report.unsupported(item.place, item.key, what, hint, item=item.shown)
            if names:
                settings[key] = self._service.at(key).made([item.made(name) for name, item in names.items()])
        return settings

    def _extra_hosts(self) -> Settings:
        hosts: Settings = {}
        for item in self._service.at("extra_hosts").items():
            if not (found := re.fullmatch(r"([^=:]+)[=:]\[?([^\[\],]+)\]?(,.+)?", item.text())):
                raise item.invalid("HOST=ADDRESS")
            if found[2] == HOST_GATEWAY:
                what = f"{found[1]} leads to the container's node, whose own programs are closed to apps"
                self._report.note(item.place, f"{what}; open a port there with `freecloud up --local-ports PORT`")
            if hosts.setdefault(found[1], item.made(found[2])).value != found[2] or found[3]:
                self._report.note(item.place, f"{item.key}: a host keeps only its first address")
        return {"extra_hosts": self._service.at("extra_hosts").made(hosts)} if hosts else {}

    def _duration(self, node: Node, low: float, high: float) -> Node:
        milliseconds = round(self._within(node, seconds_of(node), low, high, "s") * 1000)
        return node.made(f"{milliseconds}ms" if milliseconds % 1000 else f"{milliseconds // 1000}s")

    def _within(self, node: Node, value: float, low: float, high: float, unit: str) -> float:
        allowed = max(low, min(value, high))
        if allowed != value:
            self._report.note(node.place, f"{node.key} is changed to {allowed:g}{unit}, which is the limit")
        return allowed


def variables_of(node: Node) -> dict[str, Node]:
    """Read `environment` or `build.args`. A name without a value takes the user's, or is left out."""
    for item in node.value if isinstance(node.value, list) else ():
        if not isinstance(item.value, str):
            raise item.refusal("expected NAME=VALUE", "put an item that contains `: ` in quotes")
    found = {}
    for name, entry in node.entries().items():
        if not name:  # Docker drops it too
            continue
        if entry.value is not None:
            found[name] = entry.made(variable_of(entry))
        elif (value := entry.scope.lookup(name)) is not None:
            found[name] = Node(value, entry.place, entry.key, masked=f"${{{name}}}")
    return found


def _user(node: Node) -> str:
    """Read `user`, in which unset variables may leave either half of USER:GROUP empty."""
    user, _, group = node.text().partition(":")
    return f"{user or 0}:{group}" if group else user


def _ulimit(node: Node) -> str:
    if not re.fullmatch(r"-1|[0-9]{1,20}", node.text()):
        raise node.invalid("a whole number, or -1 for no limit")
    return node.text() if len(node.text()) <= 18 else "-1"


def _health_command(test: Node) -> Node | None:
    """Return the arguments of a health check: none if it is off, and None if the image's applies."""
    if not test.value:
        return None
    shell = [Node(word, test.place, test.key) for word in ("/bin/sh", "-c")]
    if isinstance(test.value, str):
        return test.made([*shell, test.made(test.value)])
    kind, *words = (item.made(item.text()) for item in test.items())
    if kind.value == "NONE":
        return test.made([])
    if kind.value not in ("CMD", "CMD-SHELL") or not words:
        raise test.refusal("expected NONE, or CMD or CMD-SHELL and a command")
    return test.made(words if kind.value == "CMD" else shell + words)
