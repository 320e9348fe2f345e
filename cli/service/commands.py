"""`freecloud service install` and `freecloud service uninstall`."""

from __future__ import annotations

import argparse
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.commands import up
from cli.options import home_of, require_linux, verbs
from mesh.errors import MissingError, RefusedError, UsageError

if TYPE_CHECKING:
    from cli.documents import ServiceInstalled, ServiceRemoved, ServiceUnit
    from cli.service.installation import Service
    from cli.service.processes import Daemon
    from cli.service.unit import Settings
    from daemon.config.home import Home
    from daemon.documents.status import Status


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud service install --listen 192.168.1.10:6700")

    def add(verb: str, summary: str) -> argparse.ArgumentParser:
        added: argparse.ArgumentParser = place.add_parser(
            verb, help=summary, description=summary, formatter_class=parser.formatter_class, allow_abbrev=False
        )
        added.add_argument(
            "--user", action="store_true", help="use a user unit, even as root (default for other users)"
        )
        added.add_argument("--unit", metavar="NAME", default="freecloud", help="name of the unit (default: freecloud)")
        return added

    install = add("install", "start this node as a systemd service, now and at each boot")
    install.add_argument("--print", action="store_true", help="print the unit and change nothing")
    passphrase = install.add_mutually_exclusive_group()
    passphrase.add_argument(
        "--passphrase-file", metavar="FILE", help="passphrase of the node's key (env: FREECLOUD_PASSPHRASE_FILE)"
    )
    passphrase.add_argument(
        "--encrypted-passphrase-file",
        metavar="FILE",
        help="the same, from `systemd-creds encrypt --name=freecloud-passphrase`",
    )
    up.configure(install, "up")
    for action in install._actions:
        if action.dest == "detach":
            action.help = argparse.SUPPRESS  # accepted, so that the flags of `up` can be copied as they are
        elif action.dest == "json":
            action.help = "print JSON"
    install.epilog = parser.epilog
    install.set_defaults(run=run_install)

    uninstall = add("uninstall", "stop this node and its apps, and remove the service; keeps all data")
    uninstall.add_argument("--json", action="store_true", help="print JSON")
    uninstall.add_argument("--home", metavar="DIR", help="refuse unless the unit uses this state directory")
    uninstall.epilog = "example:\n  freecloud service uninstall"
    uninstall.set_defaults(run=run_uninstall)


def run_install(options: argparse.Namespace) -> int:
    require_linux("freecloud service install")
    from cli.service import settings, unit
    from cli.service.installation import check_owner, check_selinux
    from daemon.config.home import Home

    home = Home(home_of(options))
    given = settings.from_command(options, home, os.environ)
    service = _service(options, changes=not options.print)
    check_owner(home)
    kept, outside = _present_settings(service, home, only_print=options.print)
    merged = settings.merge(kept, given)
    config = settings.checked(merged)
    public, private = settings.split_private(merged)
    text = unit.render(
        public,
        python=sys.executable,
        user=service.manager.user,
        environment_file=str(service.environment_file),
        hosts=settings.listening_hosts(config),
        data_directory=home.data_directory() or config.data_dir,
    )
    if options.print:
        printed: ServiceUnit = {"path": str(service.path), "text": text}
        if options.json:
            output.result(printed)
        else:
            output.write(text)
        return 0
    settings.check_hosts(config, given)
    if not service.manager.user:
        check_selinux(sys.executable)
    variables = unit.render_variables(private)
    service.manager.keep_running()
    status = service.install(text, variables, home, outside)
    if outside is not None and "key-descriptor" in outside.flags() and not settings.has_join_secret(merged):
        output.warn("the service has no join secret; run this again with FREECLOUD_JOIN_SECRET set to keep it")
    _report(service, home, status, as_json=options.json)
    _warn_of_short_shutdown(home)
    if not options.json:
        _note_unlimited_apps(home, outside)
    return 0


def _report(service: Service, home: Home, status: Status, *, as_json: bool) -> None:
    from cli.commands.doctor import SANDBOX_WARNINGS

    addresses = status["node"]["addresses"]
    if as_json:
        installed: ServiceInstalled = {**_described(service, home), "addresses": addresses}
        output.result(installed)
        return
    for warning in status["warnings"]:
        if warning.startswith(SANDBOX_WARNINGS):
            output.warn(warning)
    output.fields({name: str(address) for name, address in addresses.items() if address})
    log = service.manager.command("journalctl", "-u", service.name)
    output.note(f"installed {service.path}; the node is running and starts at boot. See its log with `{log}`.")


def run_uninstall(options: argparse.Namespace) -> int:
    require_linux("freecloud service uninstall")
    from daemon.config.home import Home

    wanted = None if options.home is None else Home(home_of(options))
    service = _service(options, changes=True)
    installed = service.installed()
    if installed is None:
        hint = "use the same user and the same --user and --unit flags as for `freecloud service install`"
        raise MissingError(f"{service.path} does not exist", hint=hint)
    home = Home(Path(installed.flags["home"]))
    _check_same_home(service, installed, wanted or home)
    service.uninstall(home)
    if options.json:
        output.result(_described(service, home))
    else:
        folders = filter(None, (home.root, home.data_directory()))
        output.note(f"removed {service.path}; the node's data stays in {' and '.join(map(str, folders))}")
    return 0


def _service(options: argparse.Namespace, *, changes: bool) -> Service:
    from cli.service.installation import Service
    from cli.service.manager import Manager, require_systemd

    name = options.unit.removesuffix(".service")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}", name):
        raise UsageError(f"invalid unit name {options.unit!r}", hint="use up to 100 letters, digits, '-', '_' and '.'")
    if changes:
        require_systemd()
    return Service(Manager(user=options.user or os.getuid() != 0), f"{name}.service")


def _present_settings(service: Service, home: Home, *, only_print: bool) -> tuple[Settings, Daemon | None]:
    """Return the settings to keep, and the daemon that runs outside the service, if there is one."""
    from cli.service import settings, unit
    from cli.service.installation import other_service_of
    from cli.service.processes import Daemon

    try:
        installed = service.installed()
        if installed is not None:
            _check_same_home(service, installed, home)
    except RefusedError:
        if not only_print:
            raise
        installed = None
    kept = installed or unit.Settings()
    daemon = Daemon.find(home)
    if daemon is None or (installed is not None and daemon.pid == service.main_pid()):
        return kept, None
    if not only_print and (other := other_service_of(daemon)):
        raise RefusedError(
            f"the daemon in {home.root} belongs to {other}",
            hint="uninstall that service first, or stop and disable it",
            code="service.foreign-unit",
        )
    return settings.merge(kept, settings.from_daemon(daemon, home)), daemon


def _check_same_home(service: Service, installed: Settings, home: Home) -> None:
    if Path(installed.flags["home"]).resolve() != home.root.resolve():
        raise RefusedError(
            f"{service.name} runs the node in {installed.flags['home']}, not the one in {home.root}",
            hint="pass that directory as --home, or name another unit with --unit",
            code="service.foreign-unit",
        )


def _described(service: Service, home: Home) -> ServiceRemoved:
    return {"unit": service.name, "path": str(service.path), "user": service.manager.user, "home": str(home.root)}


def _warn_of_short_shutdown(home: Home) -> None:
    from cli.service.stop_timeout import stop_timeout_findings

    for finding in stop_timeout_findings(home):
        output.warn(f"{finding['text']}; run `{finding['command']}`" if "command" in finding else finding["text"])


def _note_unlimited_apps(home: Home, outside: Daemon | None) -> None:
    from daemon.local.app_processes import shims_of

    if outside is not None and shims_of(home):
        output.note("running apps were not interrupted; `freecloud apps restart` moves them to the service's cgroups")
