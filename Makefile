# Everything runs from .venv at the root; only `make install` installs anything elsewhere.
# This machine's architecture, and those to build packages for.
ARCHITECTURE := $(shell dpkg --print-architecture 2> /dev/null || uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
ARCHITECTURES ?= $(ARCHITECTURE)
PYTHON_VERSION := $(shell cat .python-version)
NEWEST_PYTHON_VERSION := 3.15
# The machine's Python of that version, or else the one that the packages carry.
FOUND_PYTHON := $(shell python$(PYTHON_VERSION) -c 'import ensurepip' 2> /dev/null && echo python$(PYTHON_VERSION))
PYTHON ?= $(or $(FOUND_PYTHON),build/python/$(ARCHITECTURE)/bin/python$(PYTHON_VERSION))
BIN := .venv/bin
SETUP := .venv/.setup
CONFORMANCE_SETUP := .venv/.setup-conformance
DOCS_SETUP := .venv/.setup-docs
BROWSER_SETUP := .venv/.setup-browser
# Otherwise each of thousands of processes would compile its imports again.
unexport PYTHONDONTWRITEBYTECODE
PYTEST := $(BIN)/python -m pytest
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
# Another Python that runs kvshim, uncompiled, in `make test-long`.
OTHER_PYTHON ?=
ifneq ($(OTHER_PYTHON),)
test-long/real test-long/alone test-long/subject: AS_TESTED := KVSHIM_PROGRAM=build/other/bin/kvshim
endif
# From conda-forge. `make test-all` runs PYTHON_TESTS on each, and CI a smoke test on the last.
TESTED_PYTHONS := 3.12 3.13 3.14 3.15
PYTHON_TESTS := $(addprefix tests/,backup cli cluster/operator config inspection logs node notifications pki)
PYTHON_TESTS += $(addprefix tests/,raft/aio serving/api serving/transport store/exchange system/cluster)
LOWEST_PYTHON ?= $(PYTHON)
NEWEST_PYTHON ?= $(PYTHON)
# The packages that use libraries, and the whole server.
VERSIONS_TESTS := $(addprefix tests/,cli config logs pki raft/aio raft/transport serving store/backend)
HAS_GO := $(shell command -v go)
ifneq ($(STRICT_SKIPS),)
# Otherwise the partition tests may fall back to proxies.
export KVSHIM_CLUSTER_NETWORK ?= namespaces
endif
PORT ?= 2379
# Tests wait more than half of the time, so it takes five workers to keep two cores busy.
WORKERS := -n $(or $(JOBS),5) --dist loadgroup -q
# The quick tests wait less. Each worker gets whole files, so that it alone builds their fixtures.
QUICK_WORKERS := -n $(or $(JOBS),3) --dist loadfile -q
JOBS ?= 2
# Tests on virtual time, without any real timeout: .ci/run runs them at the lowest priority.
SIMULATED := $(addprefix tests/system/,backup_months powercut sim)
# Words, of which a test file's path must contain one: make test-long SUBJECT='backup restore'
SUBJECT ?=
ON_REQUEST := conformance/real_cluster/% conformance/users/%
TEST_FILES = $(filter-out $(ON_REQUEST),$(shell find tests conformance -name 'test_*.py'))
about = $(strip $(foreach path,$(TEST_FILES),$(if $(findstring $(1),$(path)),$(path))))
SUBJECT_FILES = $(sort $(foreach word,$(SUBJECT),$(or $(call about,$(word)),$(error no test file has '$(word)' in its path: name a folder or file, as in SUBJECT=backup))))
REAL := tests $(addprefix --ignore=,$(SIMULATED))
# The tests of the targets ci/…, test-long/… and conformance/…, by their marks.
MARKS_ci := ci and not nightly
MARKS_test-long := not ci and not nightly
MARKS_conformance := not nightly
MARKS = $(MARKS_$(@D))
# Runs the pytest command $(1) on the tests with the marks $(2): those marked `alone` one at a time,
# then the others in parallel, with the options $(3). Exit code 5 means that there is no such test.
in_turn = $(1) -m '$(2) and alone' -q; alone=$$?; \
	$(1) -m '$(2) and not alone' $(WORKERS) $(3) && { [ $$alone = 0 ] || [ $$alone = 5 ]; }
SECONDS ?= 600
BENCH_SECONDS ?= 3600
BENCH ?=
SEEDS ?= 5000
# The seed of all random choices: 0, except in the targets that search for new failures.
SEED ?=
export TEST_SEED = $(SEED)
GIVEN_SEED := $(if $(SEED),--given)
FRESH_SEED := $(or $(SEED),$(strip $(shell od -An -N3 -tu4 /dev/urandom)))
gate test-all test-oldest test-results: SEED := $(FRESH_SEED)
differential fuzz soak-wal soak-cluster power-cuts pair-faults operators bad-weeks: SEED := $(FRESH_SEED)
REQUESTS ?= 200000
TESTS ?=
# An older name of SEED in `make soak`.
FIRST ?= $(SEED)
CUTS ?= 200
FAULTS ?= 100
MINUTES ?= 30
MUTANTS ?= 100

STORIES := stacked stacked-upgrade stacked-recovery etcd-habits pair migration external external-recovery front-ends helm production restore move
STORY ?= $(STORIES)
CLUSTER_PARTS := clusters repairs bad-days faults
# These must pass on the commit of a release. The other parts rotate.
GATE := ci release long long-conformance simulation clusters repairs faults power-cuts packages instructions real-cluster-stacked-upgrade
PARTS := $(GATE) suites damaged-pages weeks planted-bugs seeds bad-days databases sources wheels debian arm64 debian-arm64
PARTS += $(addprefix python-,$(TESTED_PYTHONS))
PARTS += conformance kubernetes-1.38 pairs runaways undo users browser versions soaks searches demos
PARTS += $(filter-out $(GATE),$(addprefix real-cluster-,$(STORIES)))
PART ?= $(PARTS)
# In a variable, because `make -n` runs a recipe that names $(MAKE), and the parts would count as passed.
RUN_PARTS = $(PYTHON) scripts/parts.py --make '$(MAKE)' --seed '$(SEED)' $(GIVEN_SEED) --all '$(PARTS)' --gate '$(GATE)'

.DEFAULT_GOAL := help
.PHONY: demo-undo kubernetes-types released-stores other-python
.PHONY: docs help-all pair-faults bench-pair bench-cold bench-instructions
.PHONY: help setup run run-cluster fmt lint type proto compatibility lock demo-ha demo-backup demo-install
.PHONY: clean test test-long conformance test-all test-parts coverage suites users differential
.PHONY: fuzz soak soak-wal soak-leaks soak-cluster power-cuts operators bad-weeks many versions wheel deb
.PHONY: tarball image release bench bench-hour bench-ha bench-slow-disks bench-backups programs build/other
.PHONY: test/collect test-long/real test-long/simulated conformance/alone conformance/others
.PHONY: type/linux test/quick test-long/alone test-long/conformance test-long/subject
.PHONY: ci/alone ci/background ci/conformance ci/conformance-alone ci/real ci/simulated ci/timed
.PHONY: programs/parts gate gate/parts test-oldest test-results mutants
.PHONY: programs/weeks programs/etcd programs/go programs/python real-cluster real-cluster/files install
.PHONY: $(addprefix part/,$(PARTS))

COMMON := run run-cluster install deb image fmt lint type test test-long conformance bench

help:
	@for target in $(COMMON); do \
		awk -F ':.*## ' -v target=$$target '$$1 == target {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST); \
	done
	@printf '\nFor demos, longer tests, generators and releases, run: make help-all\n'

help-all:
	@awk -F ':.*## ' '/^##@ /{printf "%s%s\n", gap, substr($$0, 5); gap = "\n"} \
		/^[a-z-]+:.*## /{printf "  make %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ Develop

setup: $(SETUP) ## create .venv with kvshim and its development tools

$(SETUP): pyproject.toml requirements/dev.txt .python-version | $(if $(filter build/%,$(PYTHON)),build/python/$(ARCHITECTURE).fetched)
	@$(PYTHON) -V | grep -qF ' $(PYTHON_VERSION).' || { echo 'kvshim needs Python $(PYTHON_VERSION): unset PYTHON, and make finds or fetches it.' >&2; exit 1; }
	$(BIN)/pip -V 2> /dev/null | grep -qF '(python $(PYTHON_VERSION))' || $(PYTHON) -m venv --clear .venv
	$(BIN)/python $(LOCKED)/dev.txt
	$(BIN)/python $(PIP_INSTALL) --no-deps --no-build-isolation -e .
	$(BIN)/python -m compileall -q kvshim pglog raft
	@touch $@

$(CONFORMANCE_SETUP): $(SETUP) requirements/conformance.txt
	$(BIN)/python $(LOCKED)/conformance.txt
	@touch $@

$(DOCS_SETUP): $(SETUP) requirements/docs.txt
	$(BIN)/python $(LOCKED)/docs.txt
	@touch $@

$(BROWSER_SETUP): $(SETUP) requirements/browser.txt
	$(BIN)/python $(LOCKED)/browser.txt
	@touch $@

RUN_BIN = $(shell $(MAKE) -s -q $(COMPILED) && echo build/compiled/bin || echo $(BIN))
run: $(SETUP) ## start a node on 127.0.0.1:2379, with data in ./kvshim.data
	$(RUN_BIN)/kvshim --name default --data-dir kvshim.data --log-format console

run-cluster: $(SETUP) ## try three nodes on free ports; Ctrl-C removes them
	@$(BIN)/python -m scripts.run_cluster

fmt: $(SETUP) ## format the code
	$(BIN)/ruff check --quiet --fix-only . && $(BIN)/ruff format .

lint: $(SETUP) ## check style and formatting
	$(BIN)/ruff check . && $(BIN)/ruff format --check --quiet .

type: type/linux ## check types, for Linux and macOS
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin

type/linux: $(SETUP)
	$(BIN)/mypy --platform linux

proto: $(SETUP) ## generate the Python messages from protos/
	$(BIN)/python scripts/proto.py

kubernetes-types: $(SETUP) ## generate the table of Kubernetes' types from its Go modules
	$(BIN)/python -m scripts.kubernetes_types

compatibility: $(SETUP) ## regenerate docs/dev/COMPATIBILITY.md
	$(BIN)/python -m scripts.compatibility

released-stores: $(SETUP) ## add the stores that a commit writes to the upgrade tests (needs PostgreSQL): COMMIT=HEAD
	$(BIN)/python -m tests.system.released.make_stores $(COMMIT)

docs: $(DOCS_SETUP) ## build the manual as a site with a search, in build/site; a broken link fails
	rm -rf build/site
	$(BIN)/python -m sphinx -q -W -E -c docs/site -d build/site-cache . build/site

lock: $(SETUP) $(UV) ## update the pinned versions of Python, OpenSSL and all libraries, in requirements/
	$(BIN)/python -m scripts.lock

$(UV): | $(SETUP)
	$(BIN)/python -m venv --clear build/uv
	build/uv/bin/python $(PIP_INSTALL) 'uv>=0.14,<0.15'

demo-ha: $(SETUP) ## demo: form a three-node cluster, then kill and restart its leader under load
	$(BIN)/python -m bench.demo_ha

demo-backup: $(SETUP) ## demo: destroy three nodes under load, then do a point-in-time restore
	$(BIN)/python -m bench.demo_backup

demo-undo: $(SETUP) ## delete a namespace under real controllers, and bring it back (needs micromamba)
	$(BIN)/python -m bench.demo_undo

demo-install: deb ## demo: install a cluster on bare Debian machines, by hand and with Ansible (needs mmdebstrap and systemd-nspawn)
	$(BIN)/python -m bench.demo_install

clean: ## remove the virtual environment and all build output
	rm -rf .venv build *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis

##@ Test

test: lint ## run lint, type checks and the quick tests (7 minutes)
	$(MAKE) --no-print-directory -j 2 type/linux test/collect
	$(MAKE) --no-print-directory test/quick

test/quick: $(SETUP)
	$(PYTEST) tests -m 'not long and not nightly' $(QUICK_WORKERS)

# Compiles the tests once, which all workers would otherwise do at the same time.
# The runs that follow report any errors.
test/collect: $(SETUP)
	-$(PYTEST) tests --collect-only -q > /dev/null

LONG := test-long/real test-long/alone test-long/simulated
test-long: ## run the tests that CI leaves out, or one SUBJECT=backup
	$(MAKE) --no-print-directory -k -j 1 $(if $(SUBJECT_FILES),test-long/subject,$(LONG) test-long/conformance)

REAL_RUNS := ci/real ci/alone test-long/real test-long/alone test-long/subject
$(REAL_RUNS): $(SETUP) $(if $(OTHER_PYTHON),build/other,$(TESTED))
$(REAL_RUNS): $(if $(HAS_GO),programs/weeks programs/etcd) $(if $(shell command -v micromamba),programs/python)

ci/real test-long/real:
	$(AS_TESTED) $(PYTEST) $(REAL) -m '$(MARKS) and long and not alone' $(WORKERS)

ci/alone test-long/alone:
	$(AS_TESTED) $(PYTEST) $(REAL) -m '$(MARKS) and alone' -q

ci/simulated test-long/simulated: $(SETUP)
	$(PYTEST) $(SIMULATED) -m '$(MARKS) and long' --cpu-timeouts -n $(JOBS) -q

ifneq ($(HAS_GO)$(STRICT_SKIPS),)
test-long/conformance: $(TESTED) programs
	$(call in_turn,$(AS_TESTED) $(PYTEST) conformance,$(MARKS),--no-loadscope-reorder)
else
test-long/conformance:
	@echo 'left out: conformance needs Go'
endif

# A subject includes its quick tests and those of CI. One of the runs must find a test.
SUBJECT_CONFORMANCE = $(if $(HAS_GO)$(STRICT_SKIPS),$(filter conformance/%,$(SUBJECT_FILES)))
test-long/subject:
	$(if $(SUBJECT_CONFORMANCE),$(MAKE) --no-print-directory programs)
	@$(if $(filter-out tests/% $(SUBJECT_CONFORMANCE),$(SUBJECT_FILES)),echo 'left out: conformance needs Go')
	@for files in '$(filter tests/%,$(SUBJECT_FILES))' '$(SUBJECT_CONFORMANCE)'; do \
		[ -n "$$files" ] || continue; \
		$(AS_TESTED) $(PYTEST) $$files -m 'not nightly and alone' -q; codes=$$codes$$?; \
		$(AS_TESTED) $(PYTEST) $$files -m 'not nightly and not alone' $(WORKERS); codes=$$codes$$?; \
	done; \
	case $$codes in *[!05]*) exit 1 ;; *0*) ;; *) echo 'No test ran: they belong to make test-all, or need Go.'; exit 1 ;; esac

# pytest runs on that Python too, since many tests call a command in their own process.
# Earlier releases do not, since they may predate it.
other-python: export PREVIOUS_PYTHON = $(abspath $(BIN))/python
other-python: build/other ## test the API, clusters and commands on another Python: make other-python OTHER_PYTHON=/usr/bin/python3.12
	$</bin/python $(LOCKED)/dev.txt
	$(call in_turn,KVSHIM_PROGRAM=$</bin/kvshim $</bin/python -m pytest $(PYTHON_TESTS),not nightly)

build/other: $(PURE_WHEEL)
	$(call INSTALL_PURE,$(or $(OTHER_PYTHON),/usr/bin/python3),$@)

programs/python: build/newest/.setup

# For CI's smoke test. The build's name excludes free-threaded Pythons.
build/newest/.setup: $(PURE_WHEEL) requirements/kvshim.txt
	rm -rf $(@D)
	micromamba create --quiet --yes --no-pyc --override-channels --channel conda-forge --prefix '$(abspath $(@D))' \
		pip 'python=$(NEWEST_PYTHON_VERSION).*=*_cp$(subst .,,$(NEWEST_PYTHON_VERSION))'
	$(@D)/bin/python $(LOCKED)/kvshim.txt --root-user-action=ignore
	$(@D)/bin/python $(PIP_INSTALL) --root-user-action=ignore --no-deps build/pure/kvshim-*.whl
	@touch $@

conformance: $(CONFORMANCE_SETUP) ## test with real etcd, etcdctl and kube-apiserver (needs Go)
	$(MAKE) --no-print-directory -j 2 $(TESTED) programs
	$(MAKE) --no-print-directory -k -j 1 conformance/alone conformance/others

ci/conformance-alone conformance/alone: $(TESTED) programs
	$(AS_TESTED) $(PYTEST) conformance -m '$(MARKS) and alone' -q

ci/conformance conformance/others: $(TESTED) programs
	$(AS_TESTED) $(PYTEST) conformance -m '$(MARKS) and not alone' $(WORKERS) --no-loadscope-reorder

programs: programs/go $(CONFORMANCE_SETUP) ## build and install the other programs that conformance runs
	$(BIN)/python -m conformance.backup.stores
	$(if $(shell command -v micromamba),$(BIN)/python -m conformance.undo.control_plane)

# Needs no .venv, so `make -j` does not wait for it.
programs/go:
	$(or $(wildcard $(BIN)/python),$(PYTHON)) conformance/build.py

programs/weeks: $(SETUP)
	$(BIN)/python conformance/build.py etcdctl etcdutl gofakes3

programs/etcd: $(SETUP)
	$(BIN)/python conformance/build.py etcd etcdctl

# The tests marked `alone` mostly wait, but must get a core at once. .ci/run gives the idle time to
# work that has no timeout.
ci/timed:
	$(MAKE) --no-print-directory -k -j 1 ci/alone ci/conformance-alone

ci/background:
	nice -n 19 $(MAKE) --no-print-directory ci/simulated

# A missing program would be recorded as a part's failure.
programs/parts:
	@$(foreach name,go java mvn node npm micromamba,$(if $(shell command -v $(name)),,$(error $(name) is not in PATH: install it)))
	@.ci/install mmdebstrap runc valgrind zsh fish chromium patroni systemd-container gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static

# As in .ci/run, a new .venv gets the Python of the Debian package.
ifeq ($(origin PYTHON),file)
gate test-oldest: export PYTHON := /usr/bin/python3
endif

gate: programs/parts ## run what a release must pass, or what is left of it on this commit (takes hours; needs root)
	@STRICT_SKIPS=1 $(RUN_PARTS) --run gate

gate/parts:
	@echo $(GATE)

test-oldest: programs/parts ## run the rotating part that passed longest ago (needs root)
	@STRICT_SKIPS=1 $(RUN_PARTS) --run oldest

test-all: ## run all parts or the named ones, with a fresh seed: make test-all PART=simulation
	@$(RUN_PARTS) --run $(PART)

test-results: ## show each part's latest result, and its age
	@$(RUN_PARTS) --show

test-parts: ## list the parts of test-all, which docs/dev/suites.md describes
	@echo $(PARTS)

# A part builds the programs without which its tests would be skipped.
WITH_CLUSTER_TESTS := $(addprefix part/,seeds sources $(addprefix python-,$(TESTED_PYTHONS)))
$(WITH_CLUSTER_TESTS) $(addprefix part/,$(CLUSTER_PARTS) pairs weeks damaged-pages searches): $(if $(HAS_GO),programs/etcd)
$(WITH_CLUSTER_TESTS): $(if $(shell command -v micromamba),programs/python)

part/ci:
	.ci/run

# make does not notice a deleted source file. scripts/release.py reuses the wheels of this commit.
part/release:
	rm -rf build/pure
	$(MAKE) --no-print-directory release
	echo '$(TESTED_COMMIT)' > build/pure/.commit

part/long: $(LONG)
part/long-conformance: test-long/conformance

part/seeds: $(CONFORMANCE_SETUP) $(TESTED) programs
	$(call in_turn,$(AS_TESTED) $(PYTEST) tests,seeded and not nightly)
	$(call in_turn,$(AS_TESTED) $(PYTEST) conformance,seeded and not nightly)

part/simulation: $(SETUP)
	$(PYTEST) tests -m 'nightly(part="simulation")' $(WORKERS)

$(addprefix part/,$(CLUSTER_PARTS) databases packages): part/%: $(SETUP) $(TESTED)
	$(call in_turn,$(AS_TESTED) $(PYTEST) tests,nightly(part="$*"))

part/weeks: $(SETUP) $(if $(HAS_GO),programs/weeks) $(TESTED)
	$(AS_TESTED) $(PYTEST) tests -m 'nightly(part="weeks")' -n $(JOBS) -q
	$(MAKE) --no-print-directory bad-weeks MINUTES=15 SHRINK=0

part/planted-bugs: $(SETUP) $(if $(HAS_GO),programs/weeks)
	$(PYTEST) tests -m 'nightly(part="planted-bugs")' -n $(JOBS) -q

part/damaged-pages: $(SETUP) $(TESTED)
	$(AS_TESTED) $(PYTEST) tests -m 'nightly(part="damaged-pages")' -q -s

part/power-cuts:
	$(MAKE) --no-print-directory power-cuts CUTS=100

part/instructions: bench-instructions

part/sources: $(SETUP)
	$(call in_turn,$(PYTEST) tests/serving/api tests/system/cluster,not nightly)

$(addprefix part/python-,$(TESTED_PYTHONS)): part/python-%: build/pythons/%/.setup
	$(MAKE) --no-print-directory other-python OTHER_PYTHON=$(<D)/bin/python

part/conformance: $(CONFORMANCE_SETUP) $(TESTED) programs
	$(call in_turn,$(AS_TESTED) $(PYTEST) conformance,nightly(part="conformance"),--no-loadscope-reorder)

# It repeats the tests of every tier, but for two: the tutorial brings its own Kubernetes, and
# kine 0.17 refuses the updates of 1.38, whose transactions have no failure branch.
KUBERNETES_TESTS := conformance/kubernetes conformance/storage --ignore=conformance/kubernetes/test_tutorial.py
KUBERNETES_TESTS += --deselect=conformance/kubernetes/test_story_7_moving.py::test_apiserver_moves_from_kine
part/kubernetes-1.38: export TEST_KUBERNETES := 1.38
part/kubernetes-1.38: $(CONFORMANCE_SETUP) $(TESTED)
	$(BIN)/python conformance/build.py etcd etcdctl etcdutl kine envtest kube-apiserver-1.38 kubeadm-copy-1.38 storage-suites-1.38
	$(AS_TESTED) $(PYTEST) conformance -m 'nightly(part="kubernetes-1.38")' -q
	$(call in_turn,$(AS_TESTED) $(PYTEST) $(KUBERNETES_TESTS),(nightly or not nightly),--no-loadscope-reorder)

part/pairs: $(CONFORMANCE_SETUP) $(TESTED)
	$(call in_turn,$(AS_TESTED) $(PYTEST) tests,nightly(part="pairs"))
	$(AS_TESTED) $(PYTEST) conformance -m 'nightly(part="pairs")' -q
	$(MAKE) --no-print-directory pair-faults FAULTS=20

part/undo part/runaways: part/%: $(CONFORMANCE_SETUP) $(TESTED)
	$(BIN)/python conformance/build.py etcdctl
	$(AS_TESTED) $(PYTEST) conformance -m 'nightly(part="$*")' -q

part/browser: $(BROWSER_SETUP) $(TESTED)
	$(AS_TESTED) $(PYTEST) tests -m 'nightly(part="browser")' -q

part/suites part/users part/versions: part/%: %

part/soaks: soak-wal soak-leaks many
	$(MAKE) --no-print-directory soak-cluster SECONDS=30 TESTS=tests/system/cluster/test_kills.py

part/searches:
	$(MAKE) --no-print-directory soak differential fuzz operators coverage mutants \
		MUTANTS=2 SEEDS=100 REQUESTS=5000 SECONDS=60 SHRINK=0 TESTS=tests/base

part/demos: demo-ha demo-backup demo-undo demo-install

$(addprefix part/real-cluster-,$(STORIES)): part/%: real-cluster/files
	$(PYTEST) conformance -m 'nightly(part="$*")' --real-cluster -q -s

real-cluster: ## run the manual's procedures on three real kubeadm nodes (needs root, mmdebstrap and micromamba): make real-cluster STORY=stacked
	$(if $(filter-out $(STORIES),$(STORY)),$(error unknown story in STORY='$(STORY)'; choose from: $(STORIES)))
	$(MAKE) --no-print-directory -k -j 1 $(addprefix part/real-cluster-,$(STORY))

# REAL_CLUSTER_RELEASE names a folder with a finished release, which is then not built.
real-cluster/files: $(CONFORMANCE_SETUP) $(if $(REAL_CLUSTER_RELEASE),,deb image)
	$(BIN)/python conformance/build.py etcd etcdctl etcdutl gofakes3 kine kube-apiserver

coverage: $(SETUP) ## measure line coverage by package, with HTML in build/coverage: make coverage TESTS='tests/backup tests/recovery'
	rm -rf build/coverage && mkdir -p build/coverage/data
	COVERAGE_ROOT='$(CURDIR)' $(BIN)/coverage run -m pytest -m 'not nightly' $(WORKERS) $(or $(TESTS),tests); \
	tested=$$?; \
	$(BIN)/coverage combine -q && $(BIN)/coverage html -q -d build/coverage/html && \
	$(BIN)/coverage json -q -o build/coverage/report.json && \
	$(BIN)/python scripts/coverage_table.py build/coverage/report.json && exit $$tested

mutants: $(SETUP) ## plant small bugs in the core, and list those that its tests miss: make mutants SEED=7 MUTANTS=100
	$(BIN)/python -m scripts.mutants --seed $(or $(SEED),0) --count $(MUTANTS) --jobs $(JOBS)

suites: $(CONFORMANCE_SETUP) $(TESTED) ## run etcd's own end-to-end tests on kvshim, and its failures on etcd too: make suites TESTS='Watch Lease'
	$(AS_TESTED) $(BIN)/python -m conformance.suites --jobs $(JOBS) $(TESTS)

users: $(CONFORMANCE_SETUP) $(TESTED) ## run Patroni, CoreDNS and etcdctl's own checks against kvshim (needs Debian's postgresql and patroni)
	$(BIN)/python conformance/build.py etcd etcdctl coredns
	$(AS_TESTED) $(PYTEST) conformance/users --users -q

differential: $(CONFORMANCE_SETUP) $(TESTED) ## compare etcd's and kvshim's responses to random requests: make differential SEED=7 REQUESTS=200000
	$(BIN)/python conformance/build.py etcd
	$(AS_TESTED) $(BIN)/python -m conformance.differential --requests $(REQUESTS) --seed $(SEED)

fuzz: $(CONFORMANCE_SETUP) ## fuzz all parsers of client input: make fuzz SECONDS=600
	$(BIN)/python -m conformance.fuzz $(SECONDS) --seed $(SEED)

soak: $(SETUP) ## simulate many clusters: make soak SEEDS=20000 SEED=0
	SIM_SEEDS=$(SEEDS) TEST_SEED=$(FIRST) $(PYTEST) tests/system/sim/test_simulation.py -k stay_safe -n $(JOBS) -q

soak-wal: $(SETUP) ## list and write for ten minutes; check that the WAL, files and memory do not grow
	$(PYTEST) tests/system/soak/test_wal.py --soak-seconds 600 -q -s

soak-leaks: $(SETUP) ## end 100,000 connections and calls in every way; check for memory and descriptor leaks
	KVSHIM_LEAK_ENDINGS=100000 $(PYTEST) tests/system/leaks -q -s

soak-cluster: $(SETUP) $(TESTED) ## inject faults into real clusters, and check the histories: make soak-cluster SECONDS=600, for each scenario
	$(AS_TESTED) $(PYTEST) $(or $(TESTS),tests/system/cluster) --cluster-seconds $(SECONDS) -q -s

power-cuts: $(SETUP) $(TESTED) ## cut the power of real clusters under load (needs root and xfsprogs): make power-cuts CUTS=200 SEED=7
	$(AS_TESTED) $(BIN)/python -m tests.system.real_cuts.many --cuts $(CUTS) --jobs $(JOBS) --seed $(SEED)

pair-faults: $(CONFORMANCE_SETUP) $(TESTED) ## inject faults into real pairs, on a folder and on SeaweedFS (needs root and micromamba): make pair-faults FAULTS=100 SEED=7
	$(AS_TESTED) $(BIN)/python -m conformance.pair folder --faults $(FAULTS) --seed $(SEED)
	$(AS_TESTED) $(BIN)/python -m conformance.pair seaweedfs --faults $(FAULTS) --seed $(SEED)

bad-weeks: $(SETUP) $(if $(HAS_GO),programs/weeks) $(if $(KVSHIM_PROGRAM),,$(TESTED)) ## search for overlapping faults that break a real cluster (needs root): make bad-weeks MINUTES=60 SEED=7
	$(if $(KVSHIM_PROGRAM),,$(AS_TESTED)) $(BIN)/python -m tests.system.weeks --minutes $(MINUTES) --seed $(SEED) --jobs $(JOBS) \
		--week='$(WEEK)' --steps='$(STEPS)' --shapes='$(SHAPES)' --variants='$(VARIANTS)' --flags="$$FLAGS" $(if $(SHRINK),--shrink $(SHRINK)) $(if $(INTO),--into '$(INTO)')

operators: ## bad weeks with only an operator's changes and mistakes: make operators SECONDS=3600
	$(MAKE) --no-print-directory bad-weeks SEED=$(SEED) MINUTES=$$((($(SECONDS) + 59) / 60)) \
		STEPS='kill stop pause lost-store lost-log lost-log-wal lost-disk unmounted-disk mislaid-log new-address join remove replace'

many: $(SETUP) $(TESTED) ## run a cluster of thirty real nodes, and replace a lost one
	$(AS_TESTED) KVSHIM_MANY=30 $(PYTEST) tests/system/cluster/test_many_nodes.py -q -s

versions: $(UV) ## try the lowest and the newest libraries that pyproject.toml allows (NEWEST_PYTHON=python3.14)
	$(call TRY_VERSIONS,lowest-direct,$(LOWEST_PYTHON))
	$(call TRY_VERSIONS,highest,$(NEWEST_PYTHON))

define TRY_VERSIONS
$(UV) venv --quiet --clear --python $(2) build/versions/$(1)
$(UV) pip install --quiet --python build/versions/$(1) --upgrade --resolution $(1) -e '.[test,wheel]'
$(UV) pip freeze --quiet --python build/versions/$(1) --exclude-editable
$(call in_turn,build/versions/$(1)/bin/python -m pytest $(VERSIONS_TESTS),not nightly)
endef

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

deb: ## build the Debian package, in build/release; for another machine, pass ARCHITECTURES=arm64
tarball: ## build the tarball for any Linux, likewise
image: ## build the container images, likewise (needs mmdebstrap and Go)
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

bench-hour: $(SETUP) $(TESTED) ## run 300 writes/s and a compaction a minute for an hour; check that memory and files do not grow
	$(AS_TESTED) $(BIN)/python -m bench --only hour --what hour --hour-seconds $(BENCH_SECONDS)

bench-ha: $(SETUP) $(TESTED) ## benchmark three members against etcd: failover, shutdown, throughput and joining
	$(AS_TESTED) $(BIN)/python -m bench.ha --join-objects 200000

bench-pair: $(SETUP) $(TESTED) ## compare the writes of a pair with a tie-breaker with those of three members (2 minutes)
	$(AS_TESTED) $(BIN)/python -m bench.pair

bench-backups: $(SETUP) $(TESTED) ## measure the cost of a day, a week and a year of backups for a node, list and restore (6 minutes)
	$(AS_TESTED) $(BIN)/python -m bench.backup_age

bench-cold: $(SETUP) $(TESTED) programs/etcd ## count the reads and CPU time of each job on a store that exceeds the page cache (needs root): make bench-cold BENCH='--mib 600 --only list'
	$(AS_TESTED) $(BIN)/python -m bench.cold $(BENCH)

bench-instructions: $(SETUP) $(COMPILED) ## compare the instructions of requests and a node's memory with the previous release's (needs valgrind)
	$(BIN)/python -m bench.instructions $(BENCH)

bench-slow-disks: $(SETUP) $(TESTED) ## compare elections and failover with etcd's when syncs take up to 2 s; needs strace
	$(AS_TESTED) $(BIN)/python -m bench.slow_disks
