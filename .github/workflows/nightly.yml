name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]
    uses: ./.github/workflows/debian.yml
    with:
      command: FREECLOUD_REQUIRE_PROGRAMS=1 make nightly PART=${{ matrix.part }}
      micromamba: true

  # `pipx install .` ignores the lock file, so it may choose any version within the bounds in pyproject.toml.
  unlocked:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        versions: [lowest, newest]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: make setup PYTHON=python
      - if: matrix.versions == 'lowest'
        shell: bash # with pipefail
        run: .venv/bin/python -m tests.tools.lower_bounds | .venv/bin/python -m pip install -r /dev/stdin
      - if: matrix.versions == 'newest'
        run: .venv/bin/python -m pip install --upgrade --upgrade-strategy eager -r requirements.in
      - run: make test
        env:
          PYTEST_ADDOPTS: -k "not those_of_the_lock_file"
