"""Write the list of users from the app's secrets, and start copyparty."""

import hashlib
import os
import re
import sys
from pathlib import Path

# The secret PASSWORD_KIM adds the user kim.
users = {key.removeprefix("PASSWORD_").lower(): os.environ[key] for key in os.environ if key.startswith("PASSWORD_")}
users[os.environ["ADMIN_USER"]] = os.environ["ADMIN_PASSWORD"]
accounts = f"[groups]\n  admins: {os.environ['ADMIN_USER']}\n[accounts]\n"
for user, password in sorted(users.items()):
    if not re.fullmatch(r"[^\s#]+( [^\s#]+)*", password):
        sys.exit(f"the password of {user} must be words with single spaces between them, and cannot contain #")
    accounts += f"  {user}: {password}\n"
accounts_file = Path(os.environ["TMPDIR"], "accounts.conf")
accounts_file.write_text(accounts)

# copyparty keeps sessions when a password changes, so each list of users gets its own sessions.
digest = hashlib.scrypt(accounts.encode(), salt=b"sessions", n=2**14, r=8, p=1, dklen=8).hex()
sessions = Path(f"state/sessions-{digest}.db")
for old in Path("state").glob("sessions-*"):
    if not old.name.startswith(sessions.name):
        old.unlink()

os.environ["XDG_CONFIG_HOME"] = str(Path("state").absolute())
os.execvp("copyparty", ["copyparty", "-c", str(accounts_file), "-c", "copyparty.conf", "--ses-db", str(sessions)])
