"""A daemon that writes its RPC methods and tunnels to a file once it is ready.

Run it as `python -m tests.e2e.method_table`, with the arguments of `python -m daemon`.
"""

from __future__ import annotations

import gc
import json
import sys
from pathlib import Path
from typing import Any, cast

from daemon.__main__ import _flags, main
from daemon.local.ready import Ready
from mesh.rpc.server import RpcServer

TABLE = "table.json"
"""In its home: the role of each method, and of each kind of tunnel."""


def write_when_ready(path: Path) -> None:
    tell = Ready.tell

    def write_and_tell(*arguments: Any) -> None:
        (server,) = [each for each in gc.get_objects() if isinstance(each, RpcServer)]
        methods = {method.name: method.role.value for method in server.methods()}
        tunnels = {kind: role.value for kind, (role, _) in server._tunnels.items()}
        path.write_text(json.dumps({"methods": methods, "tunnels": tunnels}))
        tell(*arguments)

    cast(Any, Ready).tell = write_and_tell


if __name__ == "__main__":
    write_when_ready(Path(_flags(sys.argv[1:])["home"]) / TABLE)
    sys.exit(main(sys.argv[1:]))
