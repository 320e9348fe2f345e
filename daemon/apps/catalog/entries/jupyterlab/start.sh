set -eu
: "${ADMIN_PASSWORD:?}"

# The volume is the home directory, so it keeps the settings, and the packages that pip puts in ~/.local.
export HOME="$PWD/data"
export PATH="$PATH:$HOME/.local/bin" JUPYTER_PATH="$HOME/.local/share/jupyter"
export XDG_CACHE_HOME="$TMPDIR/cache" JUPYTER_RUNTIME_DIR="$TMPDIR/run" SHELL=/bin/bash
mkdir -p "$HOME/notebooks" "$(python -m site --user-site)"

# With -s the server ignores those packages, so that none of them can keep it from starting.
# With -m it takes JupyterLab from the current folder.
settings=$PWD/settings.py
export JUPYTERLAB_DIR="$PWD/lab/share/jupyter/lab"
cd lab
exec python -s -m jupyterlab --config="$settings"
