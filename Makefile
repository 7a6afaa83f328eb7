# Runs, tests and builds LogMQ. Needs only Python 3.14 or newer with pip and venv, and make.
#
#   make serve                        the broker on port 8080, its data in ./data
#   make serve ARGS="--port 9000"     the same with flags of `logmq serve`
#   make test                         the lint and the quick tests

VENV := .venv
BIN := $(VENV)/bin

# The virtual environment uses the first of these interpreters that is new enough. A few tests need lz4, which has no build
# for Python 3.15 yet. They skip there, so this and .python-version prefer 3.14.
PYTHON ?= python3.14 python3 python3.15
# Flags for `logmq serve` or `mkdocs serve`, for pytest, and for `python -m bench`.
ARGS ?=
PYTEST_ARGS ?=
BENCH_ARGS ?=

# The tests of a file run in order in one process, so they can share an expensive fixture. Files run in the order of their names:
# those of few slow tests come before the many unit tests, which fill the gaps at the end. tests/selection.py defines the parts.
PYTEST := $(BIN)/python -m pytest -ptests.logger_snapshots -ptests.timing -n auto --dist loadfile --no-loadscope-reorder --durations 10
# A test that hangs in C code does not notice its timeout, which is 600 s at most for short tests. This ends the run.
WATCHDOG := -o faulthandler_timeout=660 -o faulthandler_exit_on_timeout=true --max-worker-restart 0

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.PHONY: help serve test test-extra test-lz4 test-release test-long lock lint lint-style lint-form lint-types lint-layers lint-names format docs docs-serve bench console dist clean

help: ## This list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-12s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

serve: $(VENV)/.installed ## Start the broker on port 8080 with ./data; flags in ARGS="..."
	@exec $(BIN)/logmq serve $(ARGS)

# Some machines set this: each of a thousand brokers would compile all modules again.
unexport PYTHONDONTWRITEBYTECODE
# And this: `print` would write each word separately, so the lines of processes that share a pipe would get mixed up.
unexport PYTHONUNBUFFERED

# Every part runs to its end, so one run shows every problem. The lint takes the processor time that the tests leave.
test: $(VENV)/.installed-dev ## The lint and the quick tests, which need no other programs
	@failed=; lint=$$(mktemp); \
	nice -n 10 $(MAKE) --no-print-directory --keep-going lint >"$$lint" 2>&1 & \
	$(PYTEST) $(WATCHDOG) --part=quick $(PYTEST_ARGS) || failed=" tests"; \
	if wait $$!; then echo "The lint passed."; else cat "$$lint"; failed=" lint$$failed"; fi; rm "$$lint"; \
	[ -z "$$failed" ] || { echo "Failed, see above:$$failed" >&2; exit 1; }

EXTRA_TARGETS := test-alone test-processes test-slow
RELEASE_TARGETS := test test-processes test-fresh test-lowest test-newest test-pydantic test-sample
.PHONY: $(EXTRA_TARGETS) $(RELEASE_TARGETS)

test-extra: $(VENV)/.installed-dev ## The rest of CI: the other short tests, optional programs, the docs
	@$(MAKE) --no-print-directory --keep-going --jobs=1 docs $(EXTRA_TARGETS)

# These tests fail if they have to wait for a processor. Naming their files saves the time for collecting all others.
ALONE_FILES = $(shell grep -rlE --include='test_*.py' '^@pytest.mark.alone' tests)
test-alone: $(VENV)/.installed-dev
	$(BIN)/python -m pytest --part=extra -m alone $(ALONE_FILES) $(PYTEST_ARGS)

# Worker processes depend most on the version of Python, so CI runs their tests on 3.15, and a release also on 3.14.
PROCESS_TESTS := $(addprefix tests/integration/python/workers/test_,\
	start_methods.py work_processes.py work_children.py troubled_children.py first_process.py)
test-processes: $(VENV)/.installed-dev
	$(PYTEST) $(WATCHDOG) --dist worksteal --part=extra $(PROCESS_TESTS) $(PYTEST_ARGS)

test-slow: $(VENV)/.installed-extra
	$(PYTEST) $(WATCHDOG) --part=extra -m "not alone" $(addprefix --ignore=,$(PROCESS_TESTS)) $(PYTEST_ARGS)

# CI runs the quick tests only on Python 3.15, where some of this file skip.
test-lz4: $(VENV)/.installed-dev
	$(BIN)/python -m pytest --part=quick tests/unit/records/test_compression.py $(PYTEST_ARGS)

test-release: $(VENV)/.installed-dev ## Before a release: fresh seeds, planted bugs, other clients and versions
	@$(MAKE) --no-print-directory --keep-going --jobs=1 $(RELEASE_TARGETS)

test-fresh: $(VENV)/.installed-dev
	$(PYTEST) $(WATCHDOG) --dist worksteal --part=release $(PYTEST_ARGS)
test-lowest: $(VENV)/.installed-dev
	$(BIN)/python -m tests.compatibility.versions lowest
test-pydantic: $(VENV)/.installed-dev
	$(BIN)/python -m tests.compatibility.versions pydantic
test-newest: $(VENV)/.installed-dev
	$(BIN)/python -m tests.compatibility.versions newest $(if $(NEWEST_PYTHON),--python "$(NEWEST_PYTHON)")

# The parts of the long run. A test belongs to the part that names the path nearest to it, so `other` gets whatever is left.
LONG_PARTS := fuzz properties kill faults cluster kafka other storage simulated-broker recovery simulated-cluster model
LONG_storage := tests/simulation
LONG_recovery := $(addprefix tests/simulation/,test_bit_rot.py test_mixed_files.py test_life_after_restore.py backup)
LONG_simulated-cluster := tests/simulation/cluster
LONG_simulated-broker := tests/simulation/interleaving tests/simulation/queues
LONG_model := tests/simulation/product/jobs tests/simulation/product/log
LONG_fuzz := tests/fuzz
LONG_properties := tests/unit
LONG_kill := tests/faults/test_kill.py
LONG_faults := tests/faults
LONG_cluster := tests/integration/cluster
LONG_kafka := tests/integration/kafka tests/oracle
LONG_other := tests
LONG_PATHS := $(foreach part,$(LONG_PARTS),$(LONG_$(part)))
LONG_TARGETS := $(addprefix test-long-,$(LONG_PARTS))
# Long tests are spread one by one: a single file may have most of a part.
PYTEST_LONG := $(PYTEST) --dist worksteal --part=long --hypothesis-profile=long

.PHONY: $(LONG_TARGETS)
test-long: $(VENV)/.installed-dev ## The campaigns that take hours; test-long-PART runs one part (see tests/README.md)
	$(PYTEST_LONG) $(PYTEST_ARGS)

$(LONG_TARGETS): test-long-%: $(VENV)/.installed-dev
	$(PYTEST_LONG) $(LONG_$*) $(addprefix --ignore=,$(filter-out $(LONG_$*),$(LONG_PATHS))) $(PYTEST_ARGS)

# Each release samples the next part of the long run.
SAMPLE_S ?= 180
SAMPLE_PART ?= $(word $(shell awk 'END { print NR % $(words $(LONG_PARTS)) + 1 }' tests/compatibility/releases.txt),$(LONG_PARTS))
test-sample:
	@$(MAKE) --no-print-directory test-long-$(SAMPLE_PART) PYTEST_ARGS="--sample $(SAMPLE_S)"

lint: lint-style lint-form lint-types lint-layers lint-names ## Style, form, types, layers and private names

# ruff has one table of banned names, which pyproject.toml applies only to the simulated packages. This ban is for all of src.
lint-style: $(VENV)/.installed-dev
	$(BIN)/ruff check .
	$(BIN)/ruff check src --isolated --target-version py314 --select TID251 --extend-exclude src/logmq/values/signatures.py \
		--config 'lint.flake8-tidy-imports.banned-api."inspect.signature".msg = "Use logmq.values.signatures, which allows names under TYPE_CHECKING."'
lint-form: $(VENV)/.installed-dev
	$(BIN)/ruff format --check .
lint-types: $(VENV)/.installed-dev
	$(BIN)/mypy
lint-layers: $(VENV)/.installed-dev
	$(BIN)/lint-imports
lint-names: $(VENV)/.installed-dev
	$(BIN)/python -m tests.lint.private_names

format: $(VENV)/.installed-dev ## Put the code into its form
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

lock: $(BIN)/python ## Update requirements-dev.txt from pyproject.toml; ARGS=--upgrade takes the newest versions
	$(BIN)/python -m pip install --quiet --disable-pip-version-check uv
	$(BIN)/uv pip compile --quiet pyproject.toml --extra dev --extra dev-extra --universal --python-version 3.14 --no-annotate \
		--custom-compile-command "make lock" --output-file requirements-dev.txt $(ARGS)

docs: $(VENV)/.installed-dev ## Build the documentation into site/; fails on broken links and anchors
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build

docs-serve: $(VENV)/.installed-dev ## Serve the documentation, with its search, on port 8000; flags in ARGS="..."
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs serve $(ARGS)

# A program that misses a goal exits with 1; the others run nevertheless.
bench: $(VENV)/.installed-bench ## Load tests beside other brokers; results in bench/results
	$(BIN)/python -m bench headline tables $(BENCH_ARGS)

console: $(VENV)/.installed ## Generate the web console's API types and build it (needs Node 26 or newer)
	cd console && npm ci --silent
	$(BIN)/python console/openapi/schemas.py | node console/openapi/generate.js console/src/api/schemas.ts
	cd console && npm run --silent check && npm run --silent build

# `build` fetches the build backend by itself, so neither LogMQ's dependencies nor the tools for development are installed.
dist: $(BIN)/python ## Build the wheel and the source distribution into dist/
	rm -rf dist
	$(BIN)/python -m pip install --quiet --disable-pip-version-check build
	$(BIN)/python -m build

clean: ## Remove what was built, never ./data
	rm -rf $(VENV) dist site .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache console/node_modules console/openapi/node_modules
	find src tests bench -name __pycache__ -type d -prune -exec rm -rf {} +

# The stamp files record which dependencies are installed, so they are installed again only when their lists have changed. The package
# is installed in editable mode, so changes to the sources take effect at once.
$(VENV)/.installed: EXTRAS := [registry]
$(VENV)/.installed-dev: EXTRAS := [dev]
$(VENV)/.installed-extra: EXTRAS := [dev,dev-extra]
$(VENV)/.installed-bench: EXTRAS := [dev,bench]
$(VENV)/.installed-dev $(VENV)/.installed-extra $(VENV)/.installed-bench: requirements-dev.txt

PIP_INSTALL := $(BIN)/python -m pip install --quiet --disable-pip-version-check
LOCKED := --constraint requirements-dev.txt
# The benchmarks take the latest release of each peer.
$(VENV)/.installed-bench: LOCKED :=

$(VENV)/.installed: pyproject.toml $(BIN)/python
	@echo "Installing LogMQ into $(VENV)"
	@$(PIP_INSTALL) --editable '.$(EXTRAS)'
	@touch $@

# uv installs the many packages of the extras in a third of pip's time. It does not read pip's settings, so pip does the work if
# these name an index, or if uv fails. Most modules of these packages are never imported, so none is compiled.
$(VENV)/.installed-dev $(VENV)/.installed-extra $(VENV)/.installed-bench: pyproject.toml $(BIN)/python
	@echo "Installing LogMQ into $(VENV)"
	@if $(BIN)/python -m pip config list | grep -q index || ! { \
		$(PIP_INSTALL) $(LOCKED) uv && \
		$(BIN)/python -m uv pip install --quiet --python $(BIN)/python $(LOCKED) --editable '.$(EXTRAS)'; \
	}; then \
		$(PIP_INSTALL) --no-compile $(LOCKED) --editable '.$(EXTRAS)'; \
	fi
	@touch $@

# Also runs if the interpreter of an old environment no longer exists, because the link to it is then broken.
$(BIN)/python:
	@for python in $(PYTHON); do \
		"$$python" -c 'import sys; sys.exit(sys.version_info < (3, 14))' 2>/dev/null || continue; \
		if ! "$$python" -c 'import ensurepip, venv' 2>/dev/null; then \
			echo "$$python cannot make virtual environments: its venv module is missing." >&2; \
			echo "On Debian and Ubuntu: sudo apt install python3-venv" >&2; \
			exit 1; \
		fi; \
		echo "Making $(VENV) with $$($$python --version)"; \
		exec "$$python" -m venv --clear $(VENV); \
	done; \
	echo "LogMQ needs Python 3.14 or newer. Looked for: $(PYTHON)" >&2; \
	echo "Install one, or name it: make PYTHON=/path/to/python3 $(MAKECMDGOALS)" >&2; \
	exit 1
