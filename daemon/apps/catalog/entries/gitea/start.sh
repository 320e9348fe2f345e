set -eu
: "${ADMIN_PASSWORD:?}"
export GITEA_WORK_DIR="$PWD" GITEA_CUSTOM="$TMPDIR/custom"

# These keys encrypt and sign stored data, so they stay in the volume.
for key in SECRET_KEY JWT_SECRET; do
  [ -s "data/$key" ] || gitea generate secret "$key" > "data/$key"
done

mkdir -p "$GITEA_CUSTOM/conf"
install -m 755 git.sh "$GITEA_CUSTOM/git"
cat app.ini - > "$GITEA_CUSTOM/conf/app.ini" <<END
[server]
HTTP_PORT = $PORT
ROOT_URL = $PUBLIC_URL/
LOCAL_ROOT_URL = http://127.0.0.1:$PORT/
[database]
HOST = $FREECLOUD_DB_HOST:$FREECLOUD_DB_PORT
NAME = $FREECLOUD_DB_NAME
USER = $FREECLOUD_DB_USER
PASSWD = $FREECLOUD_DB_PASSWORD
[git]
PATH = $GITEA_CUSTOM/git
[security]
SECRET_KEY_URI = file:$PWD/data/SECRET_KEY
[oauth2]
JWT_SECRET_URI = file:$PWD/data/JWT_SECRET
END
env | sed -n 's/^GITEA__\([a-z0-9_]*\)__\([A-Z0-9_]*\)=\(.*\)/[\1]\n\2 = """\3"""/p' >> "$GITEA_CUSTOM/conf/app.ini"

sh admin.sh
unset ADMIN_PASSWORD
exec gitea web
