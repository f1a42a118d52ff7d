# The one command surface. `make help` lists it; .ci/run calls nothing else.

SHELL := /bin/bash
CARGO ?= cargo

# Cargo runs jemalloc's makefile, which must not inherit options or variables such as DESTDIR.
unexport MAKEFLAGS

TARGET := $(or $(CARGO_TARGET_DIR),target)

.DEFAULT_GOAL := help
.PHONY: help demo chaos test unit sim sim-broken clients conformance behaviours programs fuzz fmt fmt-check lint generate manifests manifests-check monitoring-check build release up down e2e failovers scale bench bench-storage bench-growth need clean made-up
.PHONY: check check-all install dist dist-check cargo-install-check interface-check upgrade-check e2e-main lint-rust lint-scripts doc deny

help: ## This list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "make %-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

need:
	@tools/need-rust

demo: release ## Three brokers here, a publisher and a consumer at work, the primary killed several times, and the ledger
	target/release/understudy demo $(DEMO)

CHAOS ?= --minutes 10

chaos: release ## The same with any broker killed or stopped at random times, for minutes, by a seed: CHAOS="--minutes 1 --seed 7"
	target/release/understudy demo --chaos $(CHAOS)

PREFIX ?= $(or $(CARGO_INSTALL_ROOT),$(CARGO_HOME),$(HOME)/.cargo)
BINDIR = $(DESTDIR)$(patsubst ~/%,$(HOME)/%,$(PREFIX))/bin

install: release ## Install the commands and the kubectl plugin into PREFIX/bin (default: ~/.cargo/bin)
	@tools/install "$(BINDIR)"
	@echo "installed understudy, understudy-broker, understudy-bench and kubectl-understudy in $(BINDIR)"
	@[ "$$(command -v understudy)" -ef "$(BINDIR)/understudy" ] || echo 'to use them, run: export PATH="$(BINDIR):$$PATH"'

dist: release ## Write a versioned archive and its checksum to target/dist
	@tools/dist

# Steps of both tiers. They have no seed, or choose and print a fresh one.
CHECKS = fmt-check demo test lint manifests-check interface-check dist-check

check: need ## The checks for every change, which .ci/run runs
	@tools/run-steps $(CHECKS) sim 'behaviours BEHAVIOURS="--only ours"' e2e-main

check-all: need ## Every check, with a fresh seed that is printed; CHECK_SEED=N repeats it
	@seed=$(or $(CHECK_SEED),$$((RANDOM * 32768 + RANDOM + 1))); echo "CHECK_SEED=$$seed"; \
	tools/run-steps --keep-going $(CHECKS) \
		"sim SEEDS=$$seed..$$((seed + 2000))" sim-broken "fuzz FUZZ=100000 SEED=$$seed" \
		"chaos CHAOS='--minutes 0.5 --rate 5000 --seed $$seed'" \
		"behaviours BEHAVIOURS='--only ours --seed $$seed'" \
		"conformance CONFORMANCE='--only ours --seed $$seed'" \
		"programs PROGRAMS='--seed $$seed'" \
		e2e upgrade-check cargo-install-check

test: unit clients ## All tests that need no cluster

# Always the whole workspace: selecting a package changes the features of dependencies, which are then compiled again.
TEST = $(CARGO) test --workspace --locked

unit: need made-up ## The Rust tests
	$(TEST) --no-fail-fast -- --quiet

made-up: need ## The broker as a build of a made-up next version, for the tests of upgrades
	@# Naming an example enables the features of dev-dependencies, so that this build shares its dependencies with the tests.
	$(CARGO) build --locked --workspace --bin understudy-broker --example codec_speed --features understudy-broker/made-up-version
	mkdir -p $(TARGET)/made-up && cp $(TARGET)/debug/understudy-broker $(TARGET)/made-up/

interface-check: monitoring-check ## Check that released flags, CRD fields, reasons, metrics and other names are still offered
	tools/release understudy-operator
	python=$$(tools/need-python) && "$$python" e2e/released/interface.py $(SCRAPE) $(INTERFACE)

upgrade-check: need ## Build the last release from git history and upgrade a Kubernetes cluster from it under load
	@# Its own output directory, so that check-all keeps the logs of a failed `make e2e`.
	UNDERSTUDY_E2E_OUT=e2e-upgrade e2e/run released::

dist-check: dist ## Run the demo from the archive, outside the checkout
	e2e/installed archive

cargo-install-check: need ## Install the last commit with `cargo install --git` and run the demo outside the checkout
	e2e/installed cargo

SEEDS ?= 0..2000
SIM = $(CARGO) run --profile sim --locked -p understudy-sim --features variants --

sim: need ## The cluster in simulated time: SEEDS=FROM..TO; exits with 1 if a rule is broken, and says how to replay it
	$(SIM) $(SEEDS) $(SIM_ARGS)

sim-broken: need ## Each rule broken on purpose: the simulator has to notice
	$(SIM) 0..1000 --broken

clients: release ## pika, aio-pika, kombu, amqplib and amqp091-go, before and after a failover
	e2e/clients/run

conformance: release ## Suites that others wrote, against ours and RabbitMQ: CONFORMANCE="--suite kombu --only ours --seed 7"
	e2e/conformance/run $(CONFORMANCE)

programs: release ## Celery, Spring and others while their primary is killed: PROGRAMS="--verbose celery", or --oracle for RabbitMQ
	e2e/programs/run $(PROGRAMS)

FUZZ ?= 1000000

fuzz: need ## So many inputs for whatever reads from a wire or a disk, guided by coverage: FUZZ=100000
	@tools/need g++
	broker/fuzz/run $(FUZZ)

behaviours: release ## Our own tests of what an AMQP broker does, on ours and on RabbitMQ: BEHAVIOURS="--only ours x_death"
	e2e/behaviours/run $(BEHAVIOURS)

fmt: need ## Format
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path broker/fuzz/Cargo.toml

fmt-check: need ## Fails where the format is not the house's
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path broker/fuzz/Cargo.toml --check

lint: lint-scripts deny lint-rust doc ## All linters

WARNINGS = $(if $(CI),-D warnings)

lint-rust: need ## Clippy; warnings are errors in CI
	$(CARGO) clippy --workspace --all-targets --locked -- $(WARNINGS)
	@# Clippy links nothing, so libFuzzer need not be compiled.
	CUSTOM_LIBFUZZER_PATH=/libunused.a $(CARGO) clippy --manifest-path broker/fuzz/Cargo.toml --target-dir $(TARGET) --locked -- $(WARNINGS)

lint-scripts: ## Lint and type-check the source files that are not Rust
	@tools/lint-scripts

doc: need ## Build the documentation of the crates; warnings are errors in CI
	@# --examples enables the features of dev-dependencies, so that the dependencies checked by Clippy are reused.
	RUSTDOCFLAGS="$(WARNINGS)" $(CARGO) doc --workspace --lib --bin understudy --examples --no-deps --locked --keep-going

deny: need ## Check the licences, versions and sources of dependencies
	deny=$$(tools/need-cargo-deny) && "$$deny" --locked --log-level error check --show-stats bans licenses sources

generate: need ## The CRD's YAML, docs/reference.md and what the Helm chart has of both, from the Rust types
	UPDATE_EXPECT=1 tools/test-module schema::
	UPDATE_EXPECT=1 tools/test-module reference::
	UPDATE_EXPECT=1 $(TEST) --test it -- --quiet manifests::the_chart

# Assigned first, so that a tool that is not to be had ends it.
MANIFESTS = export KUSTOMIZE HELM; KUSTOMIZE=$$(tools/need-go-tool kustomize) && HELM=$$(tools/need-go-tool helm) && \
	tools/test-module

manifests: generate ## manifests/install.yaml, from the kustomize base
	@export UPDATE_EXPECT=1; $(MANIFESTS) manifests::the_one_file

manifests-check: need ## kustomize, the one file and the Helm chart render the same objects, and Kubernetes knows each field
	@$(MANIFESTS) manifests::

SCRAPE = target/metrics.prom

monitoring-check: release ## Metrics, alerts and dashboard, by promtool, against brokers that run here
	manifests/monitoring/check target/release/understudy $(SCRAPE)

build: need ## A debug build
	$(CARGO) build --workspace --locked

release: need ## A release build of the commands: understudy, understudy-broker, understudy-bench
	tools/release understudy understudy-broker understudy-bench

up: need ## A Kubernetes with Understudy on it: kind where a Docker engine runs, else a cluster of network namespaces
	e2e/up

down: ## Takes that away again
	e2e/down

e2e: need ## The cluster tests, on such a Kubernetes of their own
	e2e/run

MAIN_SCENARIOS = \
	apply::an_applied_cluster_becomes_ready \
	killed::the_primary_is_killed \
	lost_node::a_primary_that_is_cut_off_confirms_nothing \
	operator_away::the_primary_is_killed_without_an_operator \
	everything::all_processes_are_killed \
	volume::a_backup_without_its_volume_catches_up \
	switchover::a_switchover_by_the_command_line \
	rolling::a_changed_spec_is_rolled_out

e2e-main: need ## The eight cluster tests that cover creation, failover, catch-up and rolling updates
	e2e/run --exact $(MAIN_SCENARIOS)

failovers: need ## Twenty failovers of each kind on such a Kubernetes, about twenty minutes: FAILOVERS="twenty::nodes_freeze"
	UNDERSTUDY_E2E_LIMIT=5400 e2e/run $(or $(FAILOVERS),twenty::)

scale: need ## What one operator costs that looks after 200 clusters, on faked nodes: SCALE="--clusters 50 --silent"
	e2e/scale/run $(SCALE)

bench: release ## Ours beside RabbitMQ's quorum queues on this machine, in one run, as ratios
	target/release/understudy-bench compare $(BENCH)

bench-storage: release ## The log alone: its limit, restart, memory, disk, and what checkpoints cost
	for what in limit restart backlog old steady; do target/release/understudy-bench $$what || exit; done

bench-growth: release ## CPU time and stalls with many queues, bindings, consumers and connections: GROWTH="fanout queues"
	@# Without the broker argument, the smaller catch-up would replay the log while the larger one fetches a snapshot.
	target/release/understudy-bench growth --broker-arg=--resume-records=1 $(GROWTH)

clean: ## Build results
	$(CARGO) clean
