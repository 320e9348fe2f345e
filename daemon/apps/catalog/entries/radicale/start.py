"""Write the list of users from the app's secrets, and start Radicale."""

import os
import sys
from collections.abc import Iterable
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

from passlib.hash import sha512_crypt
from radicale import Application, server
from radicale.__main__ import run


class PrefixedApplication(Application):
    """Also serves /apps/NAME/, the address that works on a network without host names for apps."""

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        environ["HTTP_X_SCRIPT_NAME"] = environ.get("HTTP_X_FORWARDED_PREFIX", "")
        return super().__call__(environ, start_response)


# The secret PASSWORD_KIM adds the user kim.
users = {key.removeprefix("PASSWORD_").lower(): os.environ[key] for key in os.environ if key.startswith("PASSWORD_")}
users[os.environ["ADMIN_USER"]] = os.environ["ADMIN_PASSWORD"]
users_file = Path(os.environ["TMPDIR"], "users")
with users_file.open("w") as file:
    for user, password in users.items():
        if not password:
            sys.exit(f"the password of {user} is empty")
        file.write(f"{user}:{sha512_crypt.using(rounds=5000).hash(password)}\n")

server.Application = PrefixedApplication
sys.argv[1:] = ["--config", "radicale.conf", "--hosts", f"127.0.0.1:{os.environ['PORT']}"]
sys.argv += ["--auth-htpasswd-filename", str(users_file)]
run()
