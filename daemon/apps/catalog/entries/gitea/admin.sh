# Applies ADMIN_USER and ADMIN_PASSWORD if they have changed since the last start, and then ends that user's sign-ins.
# It uses SQL because Gitea's own command would show the password in the list of processes.
set -eu

sql() {
  PGHOST=$FREECLOUD_DB_HOST PGPORT=$FREECLOUD_DB_PORT PGUSER=$FREECLOUD_DB_USER PGPASSWORD=$FREECLOUD_DB_PASSWORD \
    psql -qAt -v ON_ERROR_STOP=1 -c 'SET client_min_messages = warning' \
    -v name="$ADMIN_USER" -c '\getenv password ADMIN_PASSWORD' -f - "$FREECLOUD_DB_NAME"
}

applied=$(sql <<'END'
CREATE EXTENSION IF NOT EXISTS pgcrypto;
CREATE TABLE IF NOT EXISTS applied_password (name text, hash text);
SELECT 1 FROM applied_password WHERE name = :'name' AND hash = crypt($1, hash) \bind :password \g
END
)
[ -z "$applied" ] || exit 0

gitea migrate
exists=$(echo "SELECT 1 FROM \"user\" WHERE lower_name = :'name'" | sql)
[ -n "$exists" ] ||
  gitea admin user create --admin --username "$ADMIN_USER" --email "$ADMIN_USER@example.invalid" --random-password > /dev/null

sql <<'END'
BEGIN;
UPDATE "user" SET passwd = crypt($1, gen_salt('bf', 10)), passwd_hash_algo = 'bcrypt', must_change_password = false
WHERE lower_name = :'name' RETURNING id, passwd \bind :password \gset
DELETE FROM session;  -- of all users, because the table does not say whose a session is
DELETE FROM auth_token WHERE user_id = :id;
DELETE FROM access_token WHERE uid = :id;
DELETE FROM oauth2_authorization_code WHERE grant_id IN (SELECT id FROM oauth2_grant WHERE user_id = :id);
DELETE FROM oauth2_grant WHERE user_id = :id;
DELETE FROM applied_password;
INSERT INTO applied_password VALUES (:'name', :'passwd');
COMMIT;
END
