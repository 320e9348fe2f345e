"""Names the grants and the attached servers that an upgrade to feature level 31 keeps as they are."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from daemon.sql.direct_variables import is_local_host

ATTACHED_LEVEL, MANAGED_LEVEL = 21, 29
"""The first releases with attached and with managed databases."""

CONNECT_GRANTS = """\
SELECT d.datname, CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
FROM pg_catalog.pg_database d, LATERAL aclexplode(d.datacl) a
WHERE a.privilege_type = 'CONNECT' AND a.grantee <> d.datdba ORDER BY 1, 2"""


def database_changes(get: Callable[[str], Any], query: Callable[[str], Any], level: int) -> list[str]:
    """Return the notices. `get` asks an old node of this level for a path, and `query` for a statement's rows."""
    if level < ATTACHED_LEVEL:
        return []
    attached = get("/v1/db/instances")["instances"]
    listed = get("/v1/db/postgres/databases")["databases"] if level >= MANAGED_LEVEL else []
    managed = {each["name"] for each in listed}
    names = managed | {each["name"] for each in attached if each["role"] == "database"}
    of_apps = {"app_" + each["name"].replace("-", "_") for each in get("/v1/apps")["apps"]}
    notices = []
    for database, role in query(CONNECT_GRANTS) if names else ():
        if database in names and role not in of_apps:
            on = f'ON DATABASE "{database}"'
            statement = f"REVOKE ALL {on} FROM {role}" + (
                f"; GRANT SELECT {on} TO {role}" if database in managed else ""
            )
            notices.append(
                f"the role {role} can change and drop the tables of {database}, so its CONNECT becomes ALL; "
                f"{'to let it only read' if database in managed else 'to end that'}, run "
                f"`freecloud db query '{statement}'` after the upgrade"
            )
    for each in attached:
        if not is_local_host(each["host"]):
            flag = "--database" if each["size_bytes"] is None else f"--size {each['size_bytes']}"
            notices.append(
                f"the certificate of the attached server {each['name']} is verified only if its URL asked for that; "
                f"to verify it, run `freecloud db attach {each['name']} {flag} --replace` after the upgrade"
            )
    return notices
