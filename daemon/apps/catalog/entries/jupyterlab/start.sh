set -eu
: "${ADMIN_PASSWORD:?}"

# The volume is the home directory, so it keeps the settings, and the packages that pip puts in ~/.local.
export HOME="$PWD/data"
export PATH="$PATH:$HOME/.local/bin" JUPYTER_PATH="$HOME/.local/share/jupyter"
export XDG_CACHE_HOME="$TMPDIR/cache" JUPYTER_RUNTIME_DIR="$TMPDIR/run" SHELL=/bin/bash
mkdir -p "$HOME/notebooks" "$(python -m site --user-site)"

# With -s the server ignores those packages, so that none of them can keep it from starting.
exec python -s -m jupyterlab --config="$PWD/settings.py"
