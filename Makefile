# The one command surface. `make help` lists it; .ci/run calls nothing else.

SHELL := /bin/bash
CARGO ?= cargo

# Cargo runs jemalloc's makefile, which must not inherit options or variables such as DESTDIR.
unexport MAKEFLAGS

TARGET := $(or $(CARGO_TARGET_DIR),target)

# Read once and inherited by every step, so that a commit or an edit during a run does not build the commands again.
export UNDERSTUDY_COMMIT := $(shell UNDERSTUDY_COMMIT='$(UNDERSTUDY_COMMIT)' tools/commit)

.DEFAULT_GOAL := help

##@ Start
.PHONY: help need demo test install up shell down

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / { printf "\n%s\n", substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "make %-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

need:
	@tools/need-rust

# A debug build takes far less time than a release build. RELEASE=1 selects the latter.
COMMANDS = $(if $(filter 1,$(RELEASE)),release,debug)
COMMANDS_DIR = $(abspath $(if $(filter 1,$(RELEASE)),target/release,$(TARGET)/debug))

# The demo's debug build omits everything that it does not run. With huge pages, the compiler takes less CPU time.
DEMO_BUILD = MALLOC_CONF=thp:always,metadata_thp:always $(CARGO) build --locked --profile demo --no-default-features \
	--features understudy/demo-program -p understudy --bin understudy-demo -p understudy-broker --bin understudy-broker

demo: $(if $(filter 1,$(RELEASE)),release,need) ## Freeze and kill the primary of three local brokers under load; count reconnects, lost messages and duplicates
ifeq ($(RELEASE),1)
	target/release/understudy demo $(DEMO)
else
	$(DEMO_BUILD)
	@echo 'This debug build pauses several times longer after a kill than a release build: make demo RELEASE=1' >&2
	"$(TARGET)/demo/understudy-demo" $(DEMO)
endif

test: $(COMMANDS) ## Run the Rust tests and the client library tests; needs no Kubernetes. RELEASE=1 tests a release build
	BIN_DIR="$(or $(BIN_DIR),$(COMMANDS_DIR))" e2e/clients/run
	BIN_DIR="$(or $(BIN_DIR),$(COMMANDS_DIR))" e2e/transparent/run $(TRANSPARENT)
	@$(if $(filter 1,$(RELEASE)),TEST_BIN_DIR="$(COMMANDS_DIR)" )make --no-print-directory unit

PREFIX ?= $(or $(CARGO_INSTALL_ROOT),$(CARGO_HOME),$(HOME)/.cargo)
BINDIR = $(DESTDIR)$(patsubst ~/%,$(HOME)/%,$(PREFIX))/bin

install: export UNDERSTUDY_OPTIMISE_ALL ?= 1
install: release ## Install the commands and the kubectl plugin into PREFIX/bin (default: ~/.cargo/bin)
	@tools/install "$(BINDIR)"
	@echo "installed understudy, understudy-broker, understudy-gateway, understudy-bench and kubectl-understudy in $(BINDIR)"
	@[ "$$(command -v understudy)" -ef "$(BINDIR)/understudy" ] || echo 'to use them, run: export PATH="$(BINDIR):$$PATH"'

up: need ## Start a local Kubernetes cluster with Understudy: kind if Docker is running, otherwise network namespaces
	e2e/up

shell: ## Open a shell in which kubectl and its understudy plugin reach the local Kubernetes cluster
	@e2e/shell

down: ## Delete the local Kubernetes cluster
	e2e/down

##@ Build and package
.PHONY: build debug release release-all made-up dist push generate manifests docs doc clean

build: need ## Build the workspace in debug mode
	$(CARGO) build --workspace --locked

# Naming an example enables the features of dev-dependencies, so that this build shares its dependencies with the tests.
DEBUG_BUILD = $(CARGO) build --locked --workspace --example codec_speed

debug: need ## Build understudy and understudy-broker in debug mode
	$(DEBUG_BUILD) --bin understudy --bin understudy-broker

release: need ## Build understudy, understudy-broker, understudy-gateway and understudy-bench in release mode; PGO=1 optimises the broker and the gateway further
	tools/release understudy understudy-broker understudy-gateway understudy-bench
	$(if $(filter 1,$(PGO)),tools/optimise)

# Runs the first command, and meanwhile the second at the lowest priority. The output of the second follows at the end.
meanwhile = log=$$(mktemp); status=0; \
	nice -n 19 env $(2) >"$$log" 2>&1 & second=$$!; \
	$(1) || status=1; \
	wait $$second || status=1; \
	cat "$$log"; rm "$$log"; exit $$status

release-all: need ## Build the commands, the operator and the simulator in release mode
	tools/release understudy $(addprefix understudy-,broker gateway bench operator sim)

made-up: need ## Build a broker with a simulated next cluster version, for the upgrade tests
	$(DEBUG_BUILD) --bin understudy-broker --features understudy-broker/made-up-version
	mkdir -p $(TARGET)/made-up && cp $(TARGET)/debug/understudy-broker $(TARGET)/made-up/

dist: export UNDERSTUDY_STATIC = 1
dist: export UNDERSTUDY_OPTIMISE_ALL ?= 1
dist: PGO ?= 1
dist: release ## Write a versioned archive and its checksum to target/dist
	@tools/dist

# The default for dist makes GNU make stop exporting a PGO from the environment.
push: export PGO := $(PGO)
push: ## Build and push the images, and write the manifests for them to target/install: REGISTRY=registry.example/understudy
	@tools/push-images

# Unit tests write a scrape of every metric to these files, from which docs/metrics.md is generated.
METRIC_SCRAPES = UNDERSTUDY_BROKER_METRICS="$(abspath $(TARGET))/broker.prom" \
	UNDERSTUDY_GATEWAY_METRICS="$(abspath $(TARGET))/gateway.prom" \
	UNDERSTUDY_OPERATOR_METRICS="$(abspath $(TARGET))/operator.prom"

generate: need ## Regenerate the CRDs, the Helm chart's copies, and reference.md, flags.md and metrics.md in docs/
	UPDATE_EXPECT=1 tools/test-module ::the_committed_
	UPDATE_EXPECT=1 tools/test-module reference::
	UPDATE_EXPECT=1 $(TEST) --test it -- --quiet manifests::the_chart
	UPDATE_EXPECT=1 $(TEST) --lib -- --quiet config::reference::
	UPDATE_EXPECT=1 $(TEST) --bins -- --quiet gateway::policy::
	$(METRIC_SCRAPES) $(TEST) --lib -- --quiet metrics::tests
	$(METRIC_SCRAPES) UPDATE_EXPECT=1 tools/test-module monitoring::the_metric_reference

# Assigned first, so that a tool that is not to be had ends it.
MANIFESTS = export KUSTOMIZE HELM; KUSTOMIZE=$$(tools/need-go-tool kustomize) && HELM=$$(tools/need-go-tool helm) && \
	tools/test-module

manifests: generate ## Run generate, then regenerate manifests/install.yaml with kustomize
	@export UPDATE_EXPECT=1; $(MANIFESTS) manifests::the_one_file

docs: ## Build the manual as a searchable site in target/book, and check its links
	@tools/need python3 git
	@tools/book/build

doc: need ## Build the documentation of the crates; warnings are errors in CI
	@# --examples enables the features of dev-dependencies, so that the dependencies checked by Clippy are reused.
	RUSTDOCFLAGS="$(WARNINGS)" $(CARGO) doc --workspace --lib --bin understudy --examples --no-deps --locked --keep-going

clean: ## Delete the build output
	$(CARGO) clean

##@ Checks before a change or a release
.PHONY: check check-all fmt fmt-check lint lint-rust lint-fuzz lint-scripts deny advisories
.PHONY: manifests-check monitoring-check

RELEASE_STEPS = release-all 'demo RELEASE=1' amqp10 combination overload-quick 'console CONSOLE=--main' \
	'behaviours BEHAVIOURS="--only ours"' lint-scripts deny interface-check 'dist-check UNDERSTUDY_OPTIMISE_ALL= PGO=0'

# The suites leave much CPU time unused, which goes to the build of the tests and then to the simulator.
# Steps that a busy machine disturbs run alone.
check: export RUSTC_WORKSPACE_WRAPPER = $(CURDIR)/tools/lint-while-building
check: need ## Run the checks required for every change
	@tools/run-steps fmt-check docs
	@$(call meanwhile,tools/run-steps $(RELEASE_STEPS),tools/run-steps build-tests lint-fuzz)
	@tools/run-steps manifests-check management-fuzz bench-instructions e2e-quick
	@$(call meanwhile,tools/run-steps 'test RELEASE=1',$(QUICK_SIM))

# The nightly workflow runs each part as a job. A step without $$seed has no seed, or chooses and prints one.
PARTS ?= basic simulation clients management combination overload kubernetes packaging
STEPS_basic = fmt-check docs demo bench-instructions lint manifests-check interface-check test \
	next-version-check xa-recovery statistics-recovery object-stores "chaos CHAOS='--minutes 0.5 --rate 5000 --seed $$seed'"
STEPS_simulation = "sim SEEDS=$$seed..$$((seed + 2000))" sim-broken "fuzz FUZZ=100000 SEED=$$seed"
STEPS_clients = "behaviours BEHAVIOURS='--only ours --seed $$seed'" "conformance CONFORMANCE='--only ours --seed $$seed'" \
	"transparent TRANSPARENT='--faults 100 --seed $$seed'" "amqp10 TRANSPARENT='--faults 100 --seed $$seed'" \
	"behaviours BEHAVIOURS=--gateway" "behaviours BEHAVIOURS='--gateway --kill-every 3'" \
	"conformance CONFORMANCE=--gateway" "conformance CONFORMANCE='--gateway --kill-every 3'" \
	"programs PROGRAMS='--seed $$seed'" jms-comparison jms-xa frameworks "xa XA='--seed $$seed'" links \
	"ordering ORDERING='--faults 100 --seed $$seed'"
STEPS_management = "management-suites MANAGEMENT_SUITES='--only ours'" \
	"management-fuzz MANAGEMENT_FUZZ='--seconds 3600 --seed $$seed'" console "bench ROW=routes"
STEPS_combination = "combination COMBINATION='--seed $$seed --seeds 200 --keep-going --released \`e2e/released/build executables\`'"
STEPS_overload = $(foreach limit,256MiB 1GiB,"overload OVERLOAD='--limit $(limit) --seconds 1800 --seed $$seed'") \
	"overload OVERLOAD='--volume 400MiB --memory-alarm --seconds 900 --seed $$seed'"
STEPS_kubernetes = e2e e2e-ipv6 upgrade-check refusal-check
STEPS_packaging = container dist-check cargo-install-check push-check oldest-kubernetes apple-check
steps_of = $(or $(STEPS_$(1)),$(error unknown part '$(1)'; use $(sort $(patsubst STEPS_%,%,$(filter STEPS_%,$(.VARIABLES))))))

check-all: need ## Run every check with a fresh, printed seed; CHECK_SEED=N repeats a run, and PARTS="simulation clients" selects
	@seed=$(or $(CHECK_SEED),$$((RANDOM * 32768 + RANDOM + 1))); echo "CHECK_SEED=$$seed"; \
	tools/run-steps --keep-going $(foreach part,$(PARTS),$(call steps_of,$(part)))

fmt: need ## Format the Rust code
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path broker/fuzz/Cargo.toml

fmt-check: need ## Check the formatting of the Rust code
	$(CARGO) fmt --all --check
	$(CARGO) fmt --manifest-path broker/fuzz/Cargo.toml --check

lint: lint-scripts deny lint-rust doc ## Run all linters

WARNINGS = $(if $(CI),-D warnings)

lint-rust: lint-fuzz ## Run Clippy; warnings are errors in CI
	$(CARGO) clippy --workspace --all-targets --locked -- $(WARNINGS)

lint-fuzz: need
	@# Clippy links nothing, so libFuzzer need not be compiled.
	CUSTOM_LIBFUZZER_PATH=/libunused.a $(CARGO) clippy --manifest-path broker/fuzz/Cargo.toml --target-dir $(TARGET) --locked -- $(WARNINGS)

lint-scripts: ## Lint and type-check the source files that are not Rust
	@tools/lint-scripts

deny: need ## Check the licences, versions and sources of dependencies
	deny=$$(tools/need-crate cargo-deny 0.19.0) && "$$deny" --locked --log-level error check --show-stats bans licenses sources

advisories: need ## Check the dependencies against the RustSec database, which is downloaded from GitHub
	deny=$$(tools/need-crate cargo-deny 0.19.0) && "$$deny" --locked check advisories

manifests-check: need ## Check that kustomize, install.yaml and the Helm chart render the same valid objects
	@$(MANIFESTS) manifests::

SCRAPE = target/metrics.prom

monitoring-check: release ## Check the metrics, alerts and dashboard with promtool against local brokers
	manifests/monitoring/check target/release/understudy $(SCRAPE)

##@ Rust tests, simulator and fuzzing
.PHONY: build-tests unit xa-recovery statistics-recovery object-stores sim sim-quick sim-broken fuzz

# Always the whole workspace: selecting a package changes the features of dependencies, which are then compiled again.
TEST = $(CARGO) test --workspace --locked

# Tests of broker processes wait for much of their time.
RUST_TEST_THREADS ?= $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) + 4)))

build-tests: need
	$(TEST) --no-run

unit: need ## Run the Rust tests
	RUST_TEST_THREADS=$(RUST_TEST_THREADS) $(TEST) --no-fail-fast -- --quiet

xa-recovery: need ## Test prepared XA branches through restarts, resyncs, restores, promotions and moves
	tools/test-module branches::

statistics-recovery: need ## Test queues' histories and messages' ages through restarts and resyncs
	tools/test-module management::diagnosis::

object-stores: need ## Test backups in an object store against SeaweedFS on loopback
	tools/test-module object_store::

SEEDS ?= 0..2000
QUICK_SIM = target/release/understudy-sim 0..500
SIM = $(CARGO) run --profile sim --config tools/quick-release.toml --locked -p understudy-sim --features variants --

sim: need ## Run the deterministic cluster simulation and print how to replay any failure: SEEDS=FROM..TO
	$(SIM) $(SEEDS) $(SIM_ARGS)

sim-quick: need ## Run 500 seeds of the simulator, built like the release so that it shares its dependencies
	tools/release understudy-sim
	$(QUICK_SIM)

sim-broken: need ## Check that the simulator detects each deliberately broken safety rule
	$(SIM) 0..1000 --broken

FUZZ ?= 1000000

fuzz: need ## Fuzz the network and disk decoders with coverage guidance; FUZZ=100000 sets the number of inputs
	@tools/need g++
	broker/fuzz/run $(FUZZ)

##@ Suites with local brokers (e2e/README.md)
.PHONY: clients transparent amqp10 jms-comparison xa jms-xa behaviours conformance programs links combination chaos
.PHONY: container frameworks ordering overload overload-quick soak management-suites management-fuzz console

clients: release ## Test pika, aio-pika, kombu, amqplib and amqp091-go before and after a failover
	e2e/clients/run

transparent: release ## Run four clients without reconnect logic through the gateway while primaries fail: TRANSPARENT="--faults 100 --seed 7"
	e2e/transparent/run $(TRANSPARENT)

amqp10: release ## Test Qpid JMS, Proton, rhea and go-amqp, also while primaries fail: TRANSPARENT="--faults 100 --seed 7"
	e2e/amqp10/run $(TRANSPARENT)

jms-comparison: release ## Run the JMS tests against Understudy and Artemis, and fail on a difference that is not listed
	e2e/amqp10/run --artemis

xa: release ## Test XA transfers with PostgreSQL and Narayana while processes are killed: XA="--phases steps --victims gateway"
	e2e/xa/run $(XA)

jms-xa: release ## Build and test the XA connection factory for JMS
	client/jms-xa/tests/run

frameworks: release ## Test Spring JMS, Camel, Atomikos and SmallRye through faults, beside Artemis: FRAMEWORKS="--frameworks atomikos --scenarios alarm"
	e2e/frameworks/run $(FRAMEWORKS)

behaviours: release ## Run the AMQP behaviour tests against Understudy and RabbitMQ: BEHAVIOURS="--only ours x_death"
	e2e/behaviours/run $(BEHAVIOURS)

conformance: release ## Run third-party test suites against Understudy and RabbitMQ: CONFORMANCE="--suite kombu --only ours --seed 7"
	e2e/conformance/run $(CONFORMANCE)

programs: release ## Test Celery, Spring and other frameworks through a failover: PROGRAMS="--verbose celery", or --oracle for RabbitMQ
	e2e/programs/run $(PROGRAMS)

links: release ## Test shovels, federation, proxies and the migration guide against RabbitMQ while either end is killed: LINKS=shovels
	e2e/links/run $(LINKS)

COMBINATION ?= --seed 1 --seeds 6

combination: release ## Compare random mixes of features with and without lifecycle events: COMBINATION="--seeds 200 --keep-going"
	e2e/combination/run $(COMBINATION)

ordering: release ## Check ordering keys and delayed retry with changing consumers while brokers fail: ORDERING="--faults 100 --seed 7"
	e2e/combination/run ordering $(ORDERING)

CHAOS ?= --minutes 10

chaos: release ## Run the demo with random brokers killed or frozen at random times: CHAOS="--minutes 1 --seed 7"
	target/release/understudy demo --chaos $(CHAOS)

overload: release ## Run misbehaving tenants beside a quiet one in memory cgroups; needs root: OVERLOAD="--limit 1GiB --seconds 1800"
	e2e/overload/run $(OVERLOAD)

overload-quick: release ## Run the gate's round of `make overload`: two tenants fill the state, and all brokers are killed
	e2e/overload/run --seed 1 --seconds 20 --only binding-leak,delayed-fanout --faults kill-all

soak: release ## Run `make overload` for two hours with an exact ledger, and fail on leaks; needs root: SOAK="--seconds 900 --seed 7"
	e2e/overload/run --soak --volume 400MiB --seconds 7200 $(SOAK)

management-suites: release ## Run third-party HTTP API suites and tools against Understudy and RabbitMQ: MANAGEMENT_SUITES="--suite amqpstorm --only ours"
	e2e/management/run $(MANAGEMENT_SUITES)

MANAGEMENT_FUZZ ?= --seed 1

management-fuzz: release ## Send random API requests and patterns to brokers with 384 MiB: MANAGEMENT_FUZZ="--seconds 3600"
	e2e/management/costs fuzz $(MANAGEMENT_FUZZ)

console: release ## Test the web console in headless Chromium: CONSOLE="--only redrive", "--pictures DIR" for every view, or --screenshot for the README's picture
	e2e/console/run $(CONSOLE)

container: export UNDERSTUDY_STATIC = 1
container: release ## Test the standalone image with Docker Compose and Testcontainers on a private Docker engine; needs root
	e2e/container/run $(CONTAINER)

##@ Suites on Kubernetes
.PHONY: e2e e2e-kind e2e-quick e2e-main e2e-ipv6

e2e: need ## Run all end-to-end tests on a temporary Kubernetes cluster
	e2e/run

e2e-kind: need ## Run all end-to-end tests on kind, with a private Docker engine if none is running; needs root
	UNDERSTUDY_CLUSTER=kind e2e/run

QUICK_SCENARIOS = \
	apply::an_applied_cluster_becomes_ready \
	killed::the_primary_is_killed \
	rolling::a_changed_spec_is_rolled_out

e2e-quick: need ## Run the three end-to-end tests of the gate: creation, a killed primary and a rolling update
	@# They test no NetworkPolicy, and its controller takes minutes to compile.
	UNDERSTUDY_E2E_NETWORK_POLICY=off e2e/run --exact $(QUICK_SCENARIOS)

MAIN_SCENARIOS = \
	$(QUICK_SCENARIOS) \
	lost_node::a_primary_that_is_cut_off_confirms_nothing \
	operator_away::the_primary_is_killed_without_an_operator \
	everything::all_processes_are_killed \
	volume::a_backup_without_its_volume_catches_up \
	switchover::a_switchover_by_the_command_line

e2e-main: need ## Run the eight end-to-end tests that cover creation, failover, catch-up and rolling updates
	e2e/run --exact $(MAIN_SCENARIOS)

e2e-ipv6: need ## Run the main end-to-end tests on a single-stack IPv6 cluster
	UNDERSTUDY_CLUSTER=hermetic UNDERSTUDY_E2E_IP_FAMILY=ipv6 e2e/run --exact $(MAIN_SCENARIOS) \
		network_policy::a_foreign_pod_reaches_amqp_but_not_grpc

##@ Compatibility with releases
.PHONY: interface-check upgrade-check refusal-check next-version-check

interface-check: monitoring-check ## Check that released flags, CRD fields, reasons, metrics and other names are still offered
	tools/release understudy-operator
	test "$$(target/release/understudy-operator --version)" = \
		"$$(target/release/understudy --version | sed 's/ /-operator /')"
	python=$$(tools/need-python) && "$$python" e2e/released/interface.py $(SCRAPE) $(INTERFACE)

upgrade-check: need ## Build the last release from git history and upgrade a Kubernetes cluster from it under load
	@# Its own output directory, so that check-all keeps the logs of a failed `make e2e`.
	UNDERSTUDY_RELEASE=$$(tail -n 1 e2e/released/releases.txt) UNDERSTUDY_E2E_OUT=e2e-upgrade e2e/run released::a_release

refusal-check: need ## Build 0.2.0 from git history, and check that the operator leaves its running cluster alone
	UNDERSTUDY_RELEASE=6f235de UNDERSTUDY_E2E_OUT=e2e-refusal e2e/run released::an_older

next-version-check: made-up ## Test a rolling upgrade to a simulated next cluster version, and rollbacks
	tools/test-module versions::

##@ Installation checks
.PHONY: dist-check push-check install-check cargo-install-check first-run oldest-kubernetes apple-check

dist-check: dist ## Run the demo from the archive, outside the checkout
	e2e/packaging/installed archive

push-check: need ## Run `make push` with buildah, prebuilt binaries and a registry on loopback; needs root
	tools/release understudy understudy-broker understudy-operator understudy-gateway understudy-bench
	e2e/packaging/push-check target/release

install-check: need ## Compile the Dockerfile, push to loopback, install the manifests and the chart, and follow the tutorial; needs root
	e2e/packaging/install-check

cargo-install-check: need ## Install the last commit with `cargo install --git` and run the demo outside the checkout
	e2e/packaging/installed cargo

FIRST_RUN ?= demo test

first-run: need ## Time `make demo` and `make test` as a user with sudo in a minimal Debian 12; needs root: FIRST_RUN=demo
	e2e/packaging/first-run $(FIRST_RUN)

oldest-kubernetes: need ## Install the manifests and the chart on the oldest supported API server, and run the operator there; needs root
	tools/release understudy-operator
	e2e/packaging/oldest-kubernetes target/release/understudy-operator

apple-check: need ## Type-check the command line, the broker, the gateway and the benchmark for macOS
	tools/check-apple

##@ Benchmarks (docs/benchmarks.md)
.PHONY: bench bench-instructions failovers scale

bench: release ## Run one row of bench/rows, by default the comparison with the newest release and other brokers: ROW=cold BENCH="--bytes 2GiB"
	@bench/rows $(or $(ROW),compare) $(BENCH)

bench-instructions: release ## Count the brokers' instructions per message under Callgrind, and fail above their budget
	e2e/instructions/run

failovers: need ## Time twenty failovers of each kind on Kubernetes, direct and through a gateway (about 30 minutes): FAILOVERS="twenty::nodes_freeze"
	UNDERSTUDY_E2E_LIMIT=5400 e2e/run $(or $(FAILOVERS),twenty::)

scale: export UNDERSTUDY_OPTIMISE_ALL = 1
scale: need ## Measure the operator's resource use with 200 clusters on simulated nodes: SCALE="--clusters 50 --silent", or "--sets 50" for a group
	e2e/scale/run $(SCALE)
