"""Runs the command in a fork of the test process, for tables of hundreds of usage errors and help texts.

A fork has the modules loaded already, which saves most of a command's time. Other tests start the real program.
"""

import os
import signal
import sys
import tempfile
import traceback

from cli.main import main
from tests.e2e.cluster import WAIT_S, Done, command_environment


def run_forked(*words, stdin="", home=None, extra=None):
    with (
        tempfile.TemporaryFile("w+") as given,
        tempfile.TemporaryFile("w+") as out,
        tempfile.TemporaryFile("w+") as err,
    ):
        given.write(stdin)
        given.seek(0)
        environment = command_environment(home, extra or {})
        if not (pid := os.fork()):
            _become_command(words, environment, (given, out, err))
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        out.seek(0)
        err.seek(0)
        return Done(status, out.read(), err.read())


def _become_command(words, environment, streams):
    status = 1
    try:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(int(WAIT_S))
        os.environ.clear()
        os.environ.update(environment)
        for number, stream in enumerate(streams):
            os.dup2(stream.fileno(), number)
        sys.stdin, sys.stdout, sys.stderr = (os.fdopen(n, mode, closefd=False) for n, mode in enumerate("rww"))
        try:
            status = main(words)
        except SystemExit as ended:
            status = ended.code
        except BaseException:
            traceback.print_exc()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(status)
