"""Default privileges between sessions and in `db backup`. `session_scripts/default_privileges.sql` has their rules."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from mesh.errors import FreecloudError
from tests.conformance import test_backup_between_engines as backups
from tests.conformance.test_backup_between_engines import Connect, back_up, restore, run

ours, theirs = backups.ours, backups.theirs

DEFAULTS = """
CREATE ROLE "a {reader}"; CREATE ROLE app_x; CREATE SCHEMA AUTHORIZATION app_x; CREATE TABLE earlier (id int);
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO PUBLIC;
ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE app_x GRANT USAGE, SELECT ON SEQUENCES TO "a {reader}" WITH GRANT OPTION
"""

STORED = """SELECT defaclobjtype, defaclrole::regrole, defaclnamespace::regnamespace,
ARRAY(SELECT unnest(defaclacl)::text ORDER BY 1) FROM pg_default_acl ORDER BY 1"""

LATER = """CREATE TABLE later (id int); CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1';
SELECT has_table_privilege('public', 'earlier', 'SELECT'), has_table_privilege('public', 'later', 'SELECT'),
    has_function_privilege('public', 'f()', 'EXECUTE')"""


def test_a_backup_keeps_those_whose_roles_exist(
    ours: tuple[Connect, Connect], theirs: Connect, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source, target = ours
    run(source, DEFAULTS)
    stored, backup = run(source, STORED), back_up(source, tmp_path / "backup.sql")
    assert (len(stored), run(target, STORED)) == (3, [])
    run(source, "DROP OWNED BY app_x; DROP ROLE app_x")  # a restore creates the roles of apps
    restore(target, backup)
    assert (run(target, STORED), capsys.readouterr().err) == (stored, "")
    restore(theirs, backup)
    assert 'left out ALTER DEFAULT PRIVILEGES FOR ROLE "app_x" GRANT SELECT' in capsys.readouterr().err
    assert run(target, LATER) == run(theirs, LATER) == [("f", "t", "f")]

    run(source, "DROP TABLE earlier; ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO PUBLIC")
    restore(source, back_up(theirs, tmp_path / "theirs.sql"))
    assert run(source, STORED) == stored[1:]


def test_they_keep_their_roles_until_their_database_is_dropped(ours: tuple[Connect, Connect]) -> None:
    first, second = ours
    run(second, "CREATE ROLE a; CREATE ROLE b; ALTER DEFAULT PRIVILEGES FOR ROLE a GRANT SELECT ON TABLES TO b")
    for role in "ab":
        with pytest.raises(FreecloudError, match="depend on it"):
            run(first, f"DROP ROLE {role}")
    with pytest.raises(FreecloudError, match="revoking privileges from an object's owner is not supported"):
        run(second, "ALTER DEFAULT PRIVILEGES FOR ROLE a REVOKE DELETE ON TABLES FROM a")
    run(first, "DROP DATABASE second")
    run(first, "DROP ROLE a, b")


@pytest.mark.parametrize(
    ("rival", "left"),
    [
        ("ALTER DEFAULT PRIVILEGES IN SCHEMA s GRANT INSERT ON TABLES TO r", [("{r=a/freecloud}",)]),
        ("DROP SCHEMA s", []),
        ("DROP ROLE r", []),
    ],
)
def test_a_concurrent_change_fails_the_later_commit(ours: tuple[Connect, Connect], rival: str, left: object) -> None:
    connect = ours[0]
    run(connect, "CREATE SCHEMA s; CREATE ROLE r")
    with closing(connect()) as session:
        list(session.rows("BEGIN; ALTER DEFAULT PRIVILEGES IN SCHEMA s GRANT SELECT ON TABLES TO r"))
        run(connect, rival)
        with pytest.raises(FreecloudError) as raised:
            list(session.rows("TABLE pg_default_acl; COMMIT"))
    assert (raised.value.stable_code, run(connect, "SELECT defaclacl FROM pg_default_acl")) == ("sql.40001", left)
