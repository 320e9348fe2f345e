name: Test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests use Debian 12's packages, and need root for network namespaces, mounts and sandboxes.
    container:
      image: debian:12
      options: --privileged --init --shm-size 1g
    env:
      DEBIAN_FRONTEND: noninteractive
      LANG: C.UTF-8
    steps:
      - name: Install Python, git and make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends build-essential ca-certificates git media-types netbase \
            openssl procps python3-dev python3-pip python3-venv xz-utils
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests run earlier commits
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      # Tests skip when their packages or commits are missing, so these two steps fail instead.
      - name: Check the history
        run: |
          git config --global --add safe.directory '*'
          git cat-file -e '9701af0d^{commit}'
      - name: Install the tests' packages
        run: |
          make system 2> "$RUNNER_TEMP/problems"
          ! grep -E 'could not install|not installed' "$RUNNER_TEMP/problems"
      # FREECLOUD_REQUIRE_DATA is not set: the third-party test cases in ../shared are not part of the repository.
      - run: make test
