# Everything that is done with this repository has a target here; `make help` lists them.
# On a fresh Debian 12 machine with a Rust toolchain the targets install what they need
# (deploy/setup.sh says what it installs).

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Build results live in a cache outside the clone, shared by every clone and worktree of a user.
export CARGO_TARGET_DIR ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trireme/target
# RocksDB likewise, compiled by deploy/rocksdb.sh, which names its version.
export ROCKSDB_STATIC := 1
export ROCKSDB_LIB_DIR := $(abspath $(CARGO_TARGET_DIR)/../$(shell deploy/rocksdb.sh name))
# qemu and the kernel of the virtual machine in `make soak`, unpacked by deploy/setup.sh.
export VM_PACKAGES_DIR := $(abspath $(CARGO_TARGET_DIR)/../vm)
# The S3 server of `make soak`, installed by deploy/setup.sh.
export SEAWEEDFS ?= $(abspath $(CARGO_TARGET_DIR)/../seaweedfs/bin/weed)
# Its ingress controller.
export TRAEFIK ?= $(abspath $(CARGO_TARGET_DIR)/../traefik/bin/traefik)
# The Go whose parsers the tests compare with ours.
export GO_DIR := $(abspath $(CARGO_TARGET_DIR)/../go-nocgo/bin)
# The Node.js of the console's tests, on a machine that has none or an old one.
export NODE_DIR := $(abspath $(CARGO_TARGET_DIR)/../nodejs/bin)
# The kubectl of the tests.
export KUBECTL_DIR ?= $(abspath $(CARGO_TARGET_DIR)/../kubernetes-client/bin)
# The site generator of `make docs`.
export MDBOOK ?= $(abspath $(CARGO_TARGET_DIR)/../mdbook/bin/mdbook)
# The virtual environment with ruff and mypy.
export PYTHON_LINTERS := $(abspath $(CARGO_TARGET_DIR)/../python-linters)
# The compiler of test builds: a copy of tests/rustc-or-clippy, because Cargo keeps separate results for each path.
export LINTING_RUSTC := $(abspath $(CARGO_TARGET_DIR)/../rustc-or-clippy)
unexport RUSTC_WORKSPACE_WRAPPER
LINTED := RUSTC_WORKSPACE_WRAPPER="$(LINTING_RUSTC)"

# rustup puts cargo where only new login shells look.
export PATH := $(GO_DIR):$(NODE_DIR):$(KUBECTL_DIR):$(PATH):$(or $(CARGO_HOME),$(HOME)/.cargo)/bin

# Where `make install` puts things: make install PREFIX=$HOME/.local
PREFIX ?= /usr/local

# The Cargo profile of `make run` and `make chaos`. For an optimized build: make run PROFILE=release
PROFILE := quick

# Where `make package` puts the packages.
DIST ?= $(CARGO_TARGET_DIR)/dist

# The minisign secret key with which it signs them; by default none.
SIGNING_KEY ?=
export SIGNING_KEY

# Further arguments for the program that a target runs: make run ARGS="--data /tmp/cluster".
ARGS ?=

# The programs that users get.
SHIPPED := --package trireme --package chaos --bin trireme --bin trireme-chaos

# The flags of `make chaos`, unless ARGS has them.
CHAOS_DEFAULTS = $(if $(filter --seconds%,$(ARGS)),,--seconds 120) $(if $(filter --out% --dir%,$(ARGS)),,--out "$$CARGO_TARGET_DIR/chaos")

.PHONY: help
help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# Real nodes need root, with the right to create namespaces.
CAN_RUN_PODS := $(shell [ "$$(id -u)" = 0 ] && unshare --net --pid --mount --fork --mount-proc true 2>/dev/null && echo yes)

.PHONY: run
run: setup-build ## 3 masters and 2 nodes (without root: hollow nodes) on this machine, ready for kubectl; Ctrl-C stops them
	cargo build --profile $(PROFILE) --locked --bin trireme
ifdef CAN_RUN_PODS
	@deploy/setup.sh nodes
	exec "$$CARGO_TARGET_DIR/$(PROFILE)/trireme" dev --masters 3 --nodes 2 --console $(ARGS)
else
	@echo "The nodes are hollow and run no containers. Real ones need root: sudo deploy/setup.sh nodes && sudo $$CARGO_TARGET_DIR/$(PROFILE)/trireme dev --nodes 2" >&2
	exec "$$CARGO_TARGET_DIR/$(PROFILE)/trireme" dev --masters 3 --hollow 3 --console $(ARGS)
endif

.PHONY: chaos
chaos: setup-chaos ## two minutes of mixed faults against three masters, as root; says where the report is
	cargo build --profile $(PROFILE) --locked $(SHIPPED)
	exec "$$CARGO_TARGET_DIR/$(PROFILE)/trireme-chaos" run $(CHAOS_DEFAULTS) $(ARGS)

.PHONY: install
install: setup-build ## puts trireme and trireme-chaos with units, completions and manual pages into /usr/local, or another PREFIX
	cargo build --release --locked $(SHIPPED)
	deploy/install.sh "$$CARGO_TARGET_DIR/release/trireme" "$(PREFIX)"

.PHONY: package
package: setup-package ## a .deb, an rpm and a tarball with checksums, in DIST; signed with SIGNING_KEY=FILE
	cargo build --release --locked $(SHIPPED)
	deploy/package.sh "$$CARGO_TARGET_DIR/release/trireme" "$(DIST)"

.PHONY: docs
docs: ## the manual as a searchable site, with its links checked; says where it is
	@deploy/setup.sh docs
	@deploy/docs.py "$$MDBOOK" "$$CARGO_TARGET_DIR/manual"

.PHONY: check
check: setup-test ## lints and tests the crates that differ from HEAD or BASE=COMMIT, or CRATE="node api"
	@$(LINTED) tests/run.sh changed $(ARGS)

.PHONY: test-fast
test-fast: setup-test ## lints all crates, and runs all tests but simulations and those that start the binary
	@$(LINTED) tests/run.sh fast $(ARGS)

.PHONY: test
test: setup-test ## everything that must hold before a change is merged
	@$(LINTED) tests/run.sh all $(ARGS)

# The checks that tests/run.sh runs beside the tests.
.PHONY: test-lint
test-lint: test-console-lint
	find tests -name '*.sh' -exec shellcheck --shell=bash {} +
	shellcheck tests/rustc-or-clippy deploy/install.sh deploy/package.sh deploy/static-runtime/*.sh deploy/hosts/*.sh deploy/hosts/bed/*.sh chaos/src/kubernetes/bed/provider.sh
	"$$PYTHON_LINTERS/bin/ruff" check --no-cache deploy tests
	"$$PYTHON_LINTERS/bin/mypy" --strict --cache-dir=/dev/null deploy/*.py tests/soak/*.py
	tests/features/check.sh
	@# Tests are built with the planted bugs and other features, and clippy has seen them so. The binaries are built without.
	warnings="$$(cargo check --quiet --locked $(SHIPPED) 2>&1)" && [ -z "$$warnings" ] || { echo "$$warnings"; exit 1; }
	tree="$$(cargo tree --locked --edges normal,features --package trireme --package chaos --invert raft-store --invert seams)"; \
	! grep mutants <<<"$$tree"

.PHONY: fuzz
fuzz: export FUZZ_TARGET = $(TARGET)
fuzz: export FUZZ_CORPUS = $(abspath $(CARGO_TARGET_DIR)/../fuzz/$(TARGET))
fuzz: setup-build ## fuzzes the store for an hour: TARGET=apply, log or peer; ARGS go to libFuzzer
	@command -v cargo-fuzz >/dev/null || cargo install --locked cargo-fuzz
	mkdir -p "$$FUZZ_CORPUS"
	RUSTFLAGS='--cfg tokio_unstable' cargo fuzz run --sanitizer none --fuzz-dir raft-store/fuzz --features libfuzzer \
		store "$$FUZZ_CORPUS" -- -max_total_time=3600 -max_len=2048 -timeout=20 $(ARGS)

.PHONY: console
console: setup-build ## the web console, which the binary embeds; needs Node.js
	@console/build.sh
run chaos install package test: console

.PHONY: test-console
test-console: setup-test console test-console-lint ## the web console's linters, unit tests and browser tests
	npm --prefix console test
	$(LINTED) cargo nextest run --workspace --locked --no-run
	TRIREME="$$CARGO_TARGET_DIR/debug/trireme" console/e2e/run.sh $(ARGS)

.PHONY: test-console-lint
test-console-lint: console
	shellcheck console/build.sh console/e2e/run.sh
	cd console && npm run lint

BENCHES := bench-store bench-api bench-control-plane bench-envtest
ROOT_BENCHES := bench-node bench-regions bench-faults bench-scale bench-growth
PROFILES = lan,metro,continent,world
BENCH_COMMAND = $(@:bench-%=%)
RUN_BENCH = "$$CARGO_TARGET_DIR/release/bench" $(BENCH_COMMAND) --trireme "$$CARGO_TARGET_DIR/release/trireme"

.PHONY: bench build-bench $(BENCHES) $(ROOT_BENCHES)
bench: $(BENCHES) $(ROOT_BENCHES) ## every measurement
bench-api: ## the API of three masters on this machine
bench-control-plane: ## whole masters: pods per second, start latency, memory, failover
bench-envtest: ## an envtest environment: time to start and stop, memory, disk
bench-faults: ## the store against Debian's etcd under lasting faults, as root: the gap in writes
bench-growth: ## ten minutes of a search for cost that grows faster than an object, as root
bench-node: ## the node agent, as root: memory, idle CPU, pod start with and without a volume, the tunnel, Services, NetworkPolicies, a lost node
bench-regions: ## the store against Debian's etcd between three regions, as root: latency and failover
bench-scale: ## a filled cluster, as root: memory, heartbeats, SLOs under churn, recovery
bench-store: ## the store against Debian's etcd, in one run on this machine
bench-faults: BENCH_COMMAND = store --faults
bench-regions: BENCH_COMMAND = store --regions $(PROFILES)

build-bench: setup-test
	cargo build --release --locked --package trireme --package bench

$(BENCHES): build-bench
	exec $(RUN_BENCH) $(ARGS)

$(ROOT_BENCHES): build-bench
ifdef CAN_RUN_PODS
	exec $(RUN_BENCH) $(ARGS)
else
	@echo "Skipped: $@ needs root: sudo" $(RUN_BENCH) >&2
endif

.PHONY: soak soak-hosts build-soak
soak: setup-soak console ## the long runs that `make test` leaves out, on a release build; continues where it stopped
	@PREVIOUS_TRIREME="$${PREVIOUS_TRIREME-$$(deploy/old-release.sh 89f671c8)}"; \
	export PREVIOUS_TRIREME RELEASE_DIR="$$CARGO_TARGET_DIR/release"; \
	runnable="$$(deploy/skips.sh)"; \
	MAKEFLAGS= $(LINTED) exec tests/soak/run.py --state "$$CARGO_TARGET_DIR/soak" --runnable "$$runnable" \
		--build 'make --no-print-directory build-soak' \
		--command host-debian-13 'tests/hosts/debian-13.sh "$$RELEASE_DIR/trireme"' \
		--command host-apparmor 'tests/hosts/vm-cluster.sh "$$RELEASE_DIR/trireme" apparmor' \
		--command host-selinux 'tests/hosts/vm-cluster.sh "$$RELEASE_DIR/trireme" selinux' \
		--command properties tests/soak/properties.sh \
		--command 100-failovers 'make --no-print-directory bench-store ARGS="--only kill-leader,stop-leader --rounds 1 --failovers 100"' \
		$(ARGS)

soak-hosts: ## the parts of `make soak` on Debian 13 hosts, and in virtual machines with AppArmor and SELinux
	@PREVIOUS_TRIREME= $(MAKE) --no-print-directory soak ARGS="host-debian-13 host-apparmor host-selinux $(ARGS)"

build-soak: console
	cargo build --release --locked $(SHIPPED)

# Only these crates are optimized, so the others are shared with the tests' build.
SWARM_PROFILE = $(foreach crate,raft-store chaos simulation,--config 'profile.dev.package.$(crate).opt-level=2') \
	$(foreach crate,chaos simulation,--config 'profile.dev.package.$(crate).debug-assertions=false')

SWARM_BUILD_store = $(SWARM_PROFILE) --package simulation --test simulation
SWARM_BUILD_sites = $(SWARM_BUILD_store)
SWARM_BUILD_histories = $(SWARM_BUILD_store)
SWARM_BUILD_masters = --package chaos --test simulated_masters
# Only the scenarios of whole masters name workloads.
SWARM_PARTS = $(or $(ONLY),$(if $(SCENARIO),$(if $(shell grep -s '^workloads ' '$(SCENARIO)'),masters,store),store masters))

.PHONY: swarm swarm-store swarm-sites swarm-histories swarm-masters
swarm: setup-build ## searches the simulated store and masters (or ONLY=store|masters|sites|histories) until stopped or for HOURS=N; SCENARIO=FILE replays a finding
	@$(MAKE) --no-print-directory --keep-going --jobs=2 $(addprefix swarm-,$(SWARM_PARTS))

swarm-store swarm-sites swarm-histories swarm-masters: swarm-%:
	SWARM_HOURS="$(HOURS)" SWARM_SEED="$(SEED)" SWARM_JOBS="$(JOBS)" SWARM_OUT="$$CARGO_TARGET_DIR/swarm/$*" \
	SWARM_SCENARIO="$(or $(realpath $(SCENARIO)),$(SCENARIO))" MAKEFLAGS= \
	$(LINTED) chrt --idle 0 cargo test --locked $(SWARM_BUILD_$*) --package test-features -- \
		--ignored --nocapture --exact $(if $(filter sites,$*),two_sites,$(or $(filter histories,$*),swarm))::$(if $(SCENARIO),replay,search) $(if $(word 2,$(SWARM_PARTS)),| sed -u 's/^/$*: /')

.PHONY: env
env: setup-build ## settings for cargo by itself: eval "$$(make env)"
	@for name in CARGO_TARGET_DIR ROCKSDB_STATIC ROCKSDB_LIB_DIR VM_PACKAGES_DIR SEAWEEDFS TRAEFIK; do echo "export $$name=$${!name}"; done
	@echo 'export $(LINTED)'

.PHONY: fmt
fmt: ## formats the source
	cargo fmt --all

.PHONY: lint
lint: setup-build ## format check, clippy, and cargo-deny where it is installed
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --locked -- -D warnings
	@if cargo deny --version >/dev/null 2>&1; then cargo deny --workspace check; \
	else echo "cargo-deny is not installed, so licences and advisories were not checked (cargo install cargo-deny --locked)"; fi

.PHONY: setup-build
setup-build:
	@deploy/setup.sh build

.PHONY: setup-chaos
setup-chaos:
	@deploy/setup.sh chaos

.PHONY: setup-package
setup-package:
	@deploy/setup.sh package

.PHONY: setup-test
setup-test:
	@deploy/setup.sh test

.PHONY: setup-soak
setup-soak:
	@deploy/setup.sh soak
