# Runs one command of the other workflows as root on Debian 12. The tests of `make integration` and `make nightly` use
# Debian's packages, and need root for network namespaces, mounts and sandboxes.
name: Debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      micromamba:
        description: Whether the command installs programs from conda-forge
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.14-slim-bookworm
      options: --privileged --init --shm-size 1g
    env:
      DEBIAN_FRONTEND: noninteractive
      LANG: C.UTF-8
    steps:
      # Debian's own Python is for the tests that upgrade from an older one.
      - name: Install git, make and Debian's Python
        run: |
          apt-get update
          apt-get install -y --no-install-recommends build-essential ca-certificates git media-types netbase \
            openssl procps python3-pip python3-venv xz-utils
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests run earlier commits
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        if: inputs.micromamba
        with:
          init-shell: none
      # FREECLOUD_REQUIRE_DATA is not set, because the third-party test cases in ../shared are not part of the
      # repository. Tests would then also skip for a missing commit, so this step fails instead.
      - name: Check the history
        run: |
          git config --global --add safe.directory '*'
          git cat-file -e '9701af0d^{commit}'
      - name: ${{ inputs.command }}
        run: sh -c "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
