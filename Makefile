# Development tasks for freecloud. CI runs the same targets. Needs make, and the Python in .python-version.
VERSION := $(shell cat .python-version)
# The machine's own Python comes first, because unoptimized builds, such as pyenv's, are 20% slower.
PYTHONS := /usr/bin/python$(VERSION) /usr/local/bin/python$(VERSION) python$(VERSION) python3
SUITABLE := import ensurepip, sys; sys.exit(not sys.version.startswith("$(VERSION)."))
PYTHON ?= $(shell for each in $(PYTHONS); do $$each -c '$(SUITABLE)' 2>/dev/null && echo $$each && break; done)
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.ready
NPM := npm --prefix dashboard
NODE_STAMP := dashboard/node_modules/.ready
SDK_NPM := npm --prefix sdk/typescript
OIDC_STAMP := tests/providers/oidc/node_modules/.ready
SEEDS ?= 100
PYTEST := $(BIN)/python -m pytest
# A test's deadline cannot end a blocked thread or a fixture. After this long, pytest prints all stacks and fails the run.
HANG := -o faulthandler_timeout=900 -o faulthandler_exit_on_timeout=true --max-worker-restart 0
# tests/tiers.py defines the tiers, and tests/schedule.py chooses the number of workers and the order of the files.
WORKERS ?= auto
PARALLEL := $(PYTEST) -n $(WORKERS) --dist loadscope --no-loadscope-reorder --hypothesis-profile suite --durations 10 $(HANG) \
	$(if $(RECORD),--record-durations)
# Without cached bytecode, every worker and every child process compiles the tests again.
unexport PYTHONDONTWRITEBYTECODE
TWO_JOBS := $(MAKE) --no-print-directory --jobs 2 --output-sync
PACKAGES := cli consensus daemon gossip mesh query scheduler storage

.DEFAULT_GOAL := help
.PHONY: help setup system restic postgres oidc page page-types page-lint page-test demo quick test integration nightly unit sim e2e conformance fuzz bench soak lint python-lint docs lock clean

help: ## show this list
	@grep -hE '^[a-z0-9]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 14

setup: $(STAMP) ## create .venv and install the command as .venv/bin/freecloud
	@$(BIN)/python -m compileall -q $(PACKAGES)

HAS_VENV := $(BIN)/python -c '$(SUITABLE)' 2>/dev/null

$(STAMP): requirements-dev.txt pyproject.toml .python-version
	@$(HAS_VENV) || $(or $(PYTHON),false) -c '$(SUITABLE)' || { \
		echo "freecloud needs Python $(VERSION) with its venv module. Install it, as with: uv python install $(VERSION)"; \
		echo "Or name it: make PYTHON=/path/to/python$(VERSION)"; exit 1; }
	@$(HAS_VENV) || $(PYTHON) -m venv --clear $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements-dev.txt
	PYTHONWARNINGS=ignore $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-build-isolation --no-deps --config-settings editable_mode=compat -e .
	@touch $@

system: ## as root, install the Debian packages that `integration` needs
	@sh tests/system-packages.sh integration

restic: setup ## install restic from conda-forge for the tests of volumes, unless this machine has a recent one
	@$(BIN)/python -m tests.tools.restic

postgres: setup ## download PostgreSQL from conda-forge for the tests of the managed server
	@$(BIN)/python -m tests.tools.postgres_mirror

$(NODE_STAMP): dashboard/package-lock.json
	@command -v npm >/dev/null || { echo "the dashboard's tools need Node.js 26 or later, with npm"; exit 1; }
	$(NPM) ci --no-audit --no-fund --no-update-notifier --ignore-scripts
	@touch $@

oidc: $(OIDC_STAMP) ## install oidc-provider, the authorization server of the OAuth tests

$(OIDC_STAMP): tests/providers/oidc/package-lock.json | $(NODE_STAMP)
	npm --prefix tests/providers/oidc ci --no-audit --no-fund --no-update-notifier --ignore-scripts
	@touch $@

# The TypeScript SDK uses the dashboard's packages and lock file.
sdk/typescript/node_modules: | $(NODE_STAMP)
	ln -sfn ../../dashboard/node_modules $@

page-types: setup $(NODE_STAMP) | sdk/typescript/node_modules
	$(BIN)/python -m tests.tools.openapi > sdk/typescript/openapi.json
	$(SDK_NPM) run --silent types

.PHONY: npm-package
npm-package: page-types
	mkdir -p dist && cd sdk/typescript && npm pack --silent --pack-destination ../../dist

page: page-types ## build the dashboard into daemon/static/, which is committed
	$(NPM) run --silent build
	$(BIN)/python -m tests.tools.page_stamp

page-lint: page-types
	$(NPM) run --silent lint
	$(SDK_NPM) run --silent lint

page-test: $(NODE_STAMP) | sdk/typescript/node_modules
	$(NPM) run --silent test
	$(SDK_NPM) run --silent test

demo: setup ## start five nodes with an app, a database and files, then kill the leader; KEEP=1 leaves it running
	$(BIN)/freecloud demo $(if $(KEEP),--keep) $(addprefix --data ,$(wildcard ../shared/data/relational/nycflights))

test: setup ## run the unit tests, a few simulator seeds and the journeys on real daemons; needs only Python
	$(PARALLEL) --tier test tests

quick: test ## the same as `test`

integration: system ## run each feature's main path with other programs, such as PostgreSQL, containers and a browser
	@$(TWO_JOBS) page-test oidc restic postgres
	$(PARALLEL) --tier integration tests

nightly: ## run the corner cases; PART=n runs one of 12 parts
	@sh tests/system-packages.sh nightly
	@$(TWO_JOBS) oidc restic postgres
	$(PARALLEL) --tier nightly $(addprefix --part ,$(PART)) tests

unit: setup ## run only the unit tests of `test`
	$(PARALLEL) --tier test tests/unit

sim: setup ## run the simulator; SEEDS=n sets the number of seeds, SEED=n replays one
ifdef SEED
	$(BIN)/python -m tests.sim.run --seed $(SEED) --trace
else
	$(BIN)/python -m tests.sim.run --seeds $(SEEDS) --keep .soak/sim.run
endif

e2e: setup system oidc restic postgres $(NODE_STAMP) ## run only the acceptance and browser tests of `integration`
	$(PARALLEL) --tier integration tests/acceptance tests/browser

conformance: setup system ## compare with PostgreSQL, and run third-party clients and test cases
	$(PARALLEL) --tier integration tests/conformance

fuzz: setup ## fuzz the parsers
	$(PYTEST) tests/fuzz

bench: setup ## run the benchmarks at small sizes
	$(BIN)/python -m bench

soak: setup oidc restic postgres $(NODE_STAMP) ## run all tests, simulations and benchmarks at full size; ONLY="tests fuzz" selects, AGAIN=1 repeats passed parts
	@sh tests/system-packages.sh soak
	$(BIN)/python -m bench.soak $(addprefix --only ,$(ONLY)) $(if $(AGAIN),--again)

lint: ## run ruff, mypy strict, import-linter; tsc, ESLint and Prettier for the dashboard
	@$(TWO_JOBS) python-lint page-lint

python-lint: setup
	$(BIN)/ruff check .
	$(BIN)/ruff format --check --quiet .
	$(BIN)/mypy
	$(BIN)/mypy --cache-dir .mypy_cache/sdk sdk/python/src
	$(BIN)/lint-imports --no-cache

docs: setup ## rewrite the generated parts of docs/
	$(BIN)/python -m tests.tools.docs

lock: setup ## upgrade and pin the Python dependencies
	$(BIN)/pip-compile -q --upgrade --allow-unsafe --strip-extras --generate-hashes --no-emit-index-url --no-emit-trusted-host --no-emit-find-links requirements-dev.in -o requirements-dev.txt
	$(BIN)/pip-compile -q --strip-extras --generate-hashes --no-emit-index-url --no-emit-trusted-host --no-emit-find-links -c requirements-dev.txt requirements.in -o requirements.txt

clean: ## remove .venv, node_modules, build output and caches
	rm -rf $(VENV) dashboard/node_modules tests/providers/oidc/node_modules .demo build dist *.egg-info .mypy_cache .ruff_cache .hypothesis
