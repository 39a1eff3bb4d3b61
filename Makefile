# Everything runs from .venv at the root; only `make install` installs anything elsewhere.
# This machine's architecture, and those to build packages for.
ARCHITECTURE := $(shell dpkg --print-architecture 2> /dev/null || uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
ARCHITECTURES ?= $(ARCHITECTURE)
PYTHON_VERSION := $(shell cat .python-version)
NEWEST_PYTHON_VERSION := 3.15
# The machine's Python of that version, or else the one that the packages carry.
FOUND_PYTHON := $(shell python$(PYTHON_VERSION) -c 'import ensurepip, os, sys; print(os.path.realpath(sys.executable))' 2> /dev/null)
PYTHON ?= $(or $(FOUND_PYTHON),build/python/$(ARCHITECTURE)/bin/python$(PYTHON_VERSION))
BIN := .venv/bin
SETUP := .venv/.setup
# Otherwise each of thousands of processes would compile its imports again.
unexport PYTHONDONTWRITEBYTECODE
# Install the versions and hashes pinned in requirements/, then the project itself without dependencies.
PIP_INSTALL := -m pip install --quiet --progress-bar off --disable-pip-version-check
LOCKED := $(PIP_INSTALL) --require-hashes -r requirements
UV := build/uv/bin/uv
# The C optimisation level. Releases always use 2.
OPTIMIZE ?= 2
COMPILED := build/trees/$(ARCHITECTURE).O$(OPTIMIZE)
PURE_WHEEL := build/pure/.built
SOURCES := $(shell find kvshim pglog raft -type f ! -path '*/__pycache__/*') pyproject.toml $(wildcard docs/*.md docs/dev/*.md)
# Where it can be built, the longer tests and the measurements run the compiled program.
ifneq ($(and $(shell command -v gcc),$(filter Linux,$(shell uname)),$(filter amd64 arm64,$(ARCHITECTURE))),)
TESTED := $(COMPILED)
AS_TESTED := KVSHIM_PROGRAM=build/compiled/bin/kvshim
endif
ifneq ($(STRICT_SKIPS),)
# Otherwise the partition tests may fall back to proxies.
export KVSHIM_CLUSTER_NETWORK ?= namespaces
endif
# The seed of all random choices: 0, except in the targets that search for new failures.
export TEST_SEED = $(SEED)
RECORD := $(BIN)/python -m scripts.gate $(if $(SEED),--given)
FRESH_SEED := $(or $(SEED),$(strip $(shell od -An -N3 -tu4 /dev/urandom)))
gate test-all test-oldest differential fuzz power-cuts pair-faults bad-weeks: SEED := $(FRESH_SEED)

MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z][a-z/-]*\):.*/\1/p' Makefile)
COMMON := run run-cluster install deb image fmt lint type test test-long conformance bench

help:
	@for target in $(COMMON); do awk -F ':.*## ' -v target=$$target '$$1 == target {printf "  make %-12s %s\n", $$1, $$2}' Makefile; done
	@printf '\nFor longer tests, generators and releases, run: make help-all\n'

help-all:
	@awk -F ':.*## ' '/^##@ /{printf "%s%s\n", gap, substr($$0, 5); gap = "\n"} /^[a-z%\/-]+:.*## /{printf "  make %-17s %s\n", $$1, $$2}' Makefile

##@ Develop

setup: $(SETUP) ## create .venv with kvshim and its development tools

$(SETUP): pyproject.toml requirements/dev.txt .python-version | $(if $(filter build/%,$(PYTHON)),build/python/$(ARCHITECTURE).fetched)
	@$(PYTHON) -V | grep -qF ' $(PYTHON_VERSION).' || { echo 'kvshim needs Python $(PYTHON_VERSION): unset PYTHON, and make finds or fetches it.' >&2; exit 1; }
	$(BIN)/pip -V 2> /dev/null | grep -qF '(python $(PYTHON_VERSION))' || $(PYTHON) -m venv --clear .venv
	$(BIN)/python $(LOCKED)/dev.txt
	$(BIN)/python $(PIP_INSTALL) --no-deps --no-build-isolation -e .
	$(BIN)/python -m compileall -q kvshim pglog raft
	@touch $@

# The further libraries of requirements/conformance.txt, docs.txt or browser.txt.
$(SETUP)-%: requirements/%.txt $(SETUP)
	$(BIN)/python $(LOCKED)/$*.txt && touch $@

RUN_BIN = $(shell $(MAKE) -s -q $(COMPILED) && echo build/compiled/bin || echo $(BIN))
run: $(SETUP) ## start a node on 127.0.0.1:2379, with data in ./kvshim.data
	$(RUN_BIN)/kvshim --name default --data-dir kvshim.data --log-format console

run-cluster: $(SETUP) ## try three nodes on free ports; Ctrl-C removes them
	@$(BIN)/python -m scripts.run_cluster

fmt: $(SETUP) ## format the code
	$(BIN)/ruff check --quiet --fix-only . && $(BIN)/ruff format .

lint: $(SETUP) ## check style and formatting
	$(BIN)/ruff check . && $(BIN)/ruff format --check --quiet .

type: $(SETUP) ## check types, for Linux and macOS
	$(BIN)/mypy --platform linux
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin

proto: $(SETUP) ## generate the Python messages from protos/
	$(BIN)/python scripts/proto.py

compatibility: $(SETUP) ## regenerate docs/dev/COMPATIBILITY.md
	$(BIN)/python -m scripts.compatibility

docs: $(SETUP)-docs ## build the manual as a site with a search, in build/site; a broken link fails
	rm -rf build/site
	$(BIN)/python -m sphinx -q -W -E -c docs/site -d build/site-cache . build/site

lock: $(SETUP) $(UV) ## update the pinned versions of Python, OpenSSL and all libraries, in requirements/
	$(BIN)/python -m scripts.lock

$(UV): | $(SETUP)
	$(BIN)/python -m venv --clear build/uv
	build/uv/bin/python $(PIP_INSTALL) 'uv>=0.14,<0.15'

clean: ## remove the virtual environment and all build output
	rm -rf .venv build *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis

##@ Test

test: lint ## run lint, type checks and the quick tests (7 minutes)
	$(BIN)/mypy --platform linux
	.ci/tests quick

test-long: $(SETUP) $(TESTED) ## run the tests that CI leaves out, or one SUBJECT=backup
	$(AS_TESTED) .ci/tests long $(SUBJECT)

conformance: $(TESTED) programs ## test with real etcd, etcdctl and kube-apiserver (needs Go)
	$(AS_TESTED) .ci/tests suite 'not nightly' conformance

ci/%: $(TESTED) programs programs/python
	$(AS_TESTED) .ci/tests ci_$*

programs: $(SETUP)-conformance ## build and install the other programs that conformance runs
	$(BIN)/python conformance/build.py
	$(BIN)/python -m conformance.backup.stores
	$(if $(shell command -v micromamba),$(BIN)/python -m conformance.undo.control_plane)

programs/etcd: $(SETUP)
	$(BIN)/python conformance/build.py etcd etcdctl etcdutl gofakes3

programs/python: build/newest/.setup

# For CI's smoke test. The build's name excludes free-threaded Pythons.
build/newest/.setup: $(PURE_WHEEL) requirements/kvshim.txt
	rm -rf $(@D)
	micromamba create --quiet --yes --no-pyc --override-channels --channel conda-forge --prefix '$(abspath $(@D))' \
		pip 'python=$(NEWEST_PYTHON_VERSION).*=*_cp$(subst .,,$(NEWEST_PYTHON_VERSION))'
	$(@D)/bin/python $(LOCKED)/kvshim.txt --root-user-action=ignore
	$(@D)/bin/python $(PIP_INSTALL) --root-user-action=ignore --no-deps build/pure/kvshim-*.whl
	@touch $@

##@ Run the parts of .ci/parts.toml

gate: programs/parts ## run what a release must pass, or what is left of it (90 minutes; needs root)
	@STRICT_SKIPS=1 $(RECORD) --seed $(SEED) gate

test-oldest: programs/parts ## run the rotating part that passed longest ago (needs root)
	@STRICT_SKIPS=1 $(RECORD) --seed $(SEED) oldest

test-all: $(SETUP) ## run all parts or the named ones, with a fresh seed: make test-all PART=simulation
	@$(RECORD) --seed $(SEED) $(or $(PART),all)

test-results: $(SETUP) ## show each part's latest result, and its age
	@$(RECORD)

part/%: $(SETUP) ## run one part, and record no result: make part/simulation SEED=7
	@$(BIN)/python -m scripts.parts run $*

real-cluster: $(or $(STORY:%=part/real-cluster-%),part/real-cluster) ## run the manual's procedures on real nodes (needs root): make real-cluster STORY=stacked

# A missing program would be recorded as a part's failure.
programs/parts: $(SETUP)
	@$(foreach name,go java mvn node npm micromamba,$(if $(shell command -v $(name)),,$(error $(name) is not in PATH: install it)))
	@.ci/install $$($(BIN)/python -m scripts.parts debian-packages)

##@ Run one suite for longer

coverage: $(SETUP) ## measure line coverage by package, with HTML in build/coverage: make coverage TESTS='tests/backup tests/recovery'
mutants: $(SETUP) ## plant small bugs in the core, and list those that its tests miss: make mutants SEED=7 MUTANTS=100
soak: $(SETUP) ## simulate many clusters: make soak SEEDS=20000 SEED=0
fuzz: $(SETUP)-conformance ## fuzz all parsers of client input: make fuzz MINUTES=10
differential: $(SETUP)-conformance $(TESTED) programs/etcd ## compare etcd's and kvshim's responses to random requests: make differential SEED=7 REQUESTS=200000
suites: $(SETUP)-conformance $(TESTED) ## run etcd's own end-to-end tests on kvshim, and its failures on etcd too: make suites TESTS='Watch Lease'
users: $(SETUP)-conformance $(TESTED) programs/etcd ## run Patroni, CoreDNS and etcdctl's own checks against kvshim (needs Debian's postgresql and patroni)
power-cuts: $(SETUP) $(TESTED) ## cut the power of real clusters under load (needs root and xfsprogs): make power-cuts CUTS=200 SEED=7
pair-faults: $(SETUP)-conformance $(TESTED) ## inject faults into real pairs, on a folder and on SeaweedFS (needs root and micromamba): make pair-faults FAULTS=100 SEED=7
bad-weeks: $(SETUP) $(if $(shell command -v go),programs/etcd) $(if $(KVSHIM_PROGRAM),,$(TESTED)) ## search for overlapping faults that break a real cluster (needs root): make bad-weeks MINUTES=60 SEED=7

# Each has a function in .ci/tests. It tests the compiled program if it depends on that.
coverage mutants soak fuzz differential suites users power-cuts pair-faults bad-weeks:
	$(if $(filter $(COMPILED),$^),$(AS_TESTED)) .ci/tests $(subst -,_,$@)

##@ Build and measure

# The files $(1), with each architecture in place of %.
for_each = $(patsubst %,$(1),$(sort $(ARCHITECTURE) $(ARCHITECTURES)))

$(call for_each,build/python/%.fetched): build/python/%.fetched: requirements/python.txt | build/fetch/.setup
	build/fetch/bin/python -m scripts.conda $* build/python/$* && touch $@

build/fetch/.setup: requirements/fetch.txt
	$(or $(FOUND_PYTHON),python3) -m venv --clear $(@D) && $(@D)/bin/python $(LOCKED)/fetch.txt && touch $@

# Built from the source package, to verify that the source package is complete.
$(PURE_WHEEL): $(SETUP) $(SOURCES)
	rm -rf $(@D) && $(BIN)/python -m build --quiet --no-isolation --outdir $(@D) && touch $@

$(call for_each,build/runtimes/%.built): build/runtimes/%.built: build/python/%.fetched requirements/kvshim.txt scripts/tree.py scripts/bytecode.py | $(SETUP)
	$(BIN)/python -X no_debug_ranges -m scripts.tree runtime $* build/runtimes/$* && touch $@

$(call for_each,build/trees/%.O$(OPTIMIZE)): build/trees/%.O$(OPTIMIZE): build/runtimes/%.built $(PURE_WHEEL) scripts/wheel.py scripts/generate_c.py
	rm -rf build/wheels/$* build/trees/$*.O*
	CFLAGS=-O$(OPTIMIZE) $(BIN)/python -m scripts.wheel --architecture $* $(if $(COMPILERS),--jobs $(COMPILERS)) --wheel build/pure/*.whl --into build/wheels/$*
	$(BIN)/python -X no_debug_ranges -m scripts.tree program $* build/trees/$* build/runtimes/$* build/wheels/$*/*.whl
	rm -rf build/compiled && ln -s trees/$(ARCHITECTURE) build/compiled && touch $@

wheel: $(COMPILED) ## compile kvshim, and put it with its Python into build/compiled (5 minutes; needs gcc)

install: $(COMPILED) ## compile and install kvshim, in ~/.local or as root in /opt
	deploy/tarball/install build/trees/$(ARCHITECTURE)

deb: ## build the Debian package, in build/release
tarball: ## build the tarball for any Linux, likewise
image: ## build the container images (needs mmdebstrap and Go)
deb tarball image: $(ARCHITECTURES:%=build/trees/%.O$(OPTIMIZE))
	mkdir -p build/release
	for each in $(ARCHITECTURES); do $(BIN)/python -m scripts.$@ $$each build/trees/$$each build/release || exit; done

release: ## build all release files, with checksums, in build/release (needs the cross-compiler too)
	rm -rf build/release build/pure
	$(MAKE) --no-print-directory deb tarball image ARCHITECTURES='amd64 arm64' OPTIMIZE=2
	cp build/pure/kvshim-* build/wheels/amd64/*.whl build/wheels/arm64/*.whl requirements/kvshim.txt build/release
	cd build/release && sha256sum * > SHA256SUMS

bench: $(SETUP) $(TESTED) ## benchmark against etcd (40 minutes; needs micromamba)
	$(AS_TESTED) $(BIN)/python -m bench $(BENCH)

bench-%: $(SETUP) $(TESTED) programs/etcd ## run another measurement of bench/README.md: make bench-cold BENCH='--only list'
	$(AS_TESTED) $(BIN)/python -m bench.$(subst -,_,$*) $(BENCH)
