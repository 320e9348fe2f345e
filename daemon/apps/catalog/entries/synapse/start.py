"""Creates Synapse's keys and the settings that depend on the environment, and starts it."""

import json
import os
import secrets
import sys
from pathlib import Path

from signedjson.key import encode_signing_key_base64, generate_signing_key

keys = {
    "signing.key": f"ed25519 a_{secrets.token_hex(2)} {encode_signing_key_base64(generate_signing_key('a'))}\n",
    "macaroon.key": secrets.token_hex(32),
}
for name, key in keys.items():
    path = Path("data", name)
    if not path.exists() or not path.read_text():
        path.write_text(key)

listener = {
    "type": "http",
    "bind_addresses": ["127.0.0.1"],
    "port": int(os.environ["PORT"]),
    "x_forwarded": True,
    "resources": [{"names": ["client"]}],
}
settings = {
    "server_name": os.environ["SERVER_NAME"],
    "public_baseurl": os.environ["PUBLIC_URL"],
    "listeners": [listener],
    "database": {
        "name": "psycopg2",
        "args": {"dsn": os.environ["DATABASE_URL"], "cp_min": 1, "cp_max": 5},
    },
}
generated = Path(os.environ["TMPDIR"], "generated.yaml")
generated.write_text(json.dumps(settings, ensure_ascii=False))

arguments = ["-m", "synapse.app.homeserver", "-c", "homeserver.yaml", "-c", str(generated)]
os.execv(sys.executable, [sys.executable, *arguments])
