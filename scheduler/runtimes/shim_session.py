"""Start a command as the leader of a new session, which it must be to take a controlling terminal.

`os.posix_spawn` has the option `setsid` for this, but portable builds of Python, such as conda's and uv's, refuse it.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import os

from scheduler.runtimes.shim_files import move_up


def spawn_in_session(argv: list[str], environment: dict[str, str], descriptors: list[int], signals: list[int]) -> int:
    """Return the command's pid once it runs.

    Args:
        descriptors: Become its 0, 1, 2 and so on. They must have been through `move_up`.
        signals: Are reset to their defaults.

    Raises:
        OSError: The command could not be executed.
    """
    reader, writer = map(move_up, os.pipe2(os.O_CLOEXEC))
    if (pid := os.fork()) == 0:
        try:
            for number in signals:
                _signal.signal(number, _signal.SIG_DFL)
            _signal.pthread_sigmask(_signal.SIG_SETMASK, [])
            os.setsid()
            for place, descriptor in enumerate(descriptors):
                os.dup2(descriptor, place)
            os.execve(argv[0], argv, environment)
        except OSError as error:
            os.write(writer, str(error.errno).encode())
        finally:
            os._exit(127)
    os.close(writer)
    failure = os.read(reader, 16)  # empty once `execve` has closed the pipe
    os.close(reader)
    if failure:
        os.waitpid(pid, 0)
        raise OSError(int(failure), os.strerror(int(failure)), argv[0])
    return pid
