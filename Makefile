# Kuorum. `make` alone lists the main targets, and `make help-all` every one.
# `verify` and `test` never edit a file; `fix` is the only target that does.

CLUSTER_DIR ?= .cluster
PORT_BASE ?= 9092
SET ?=
SECURE ?=
SITES ?=
ARCHIVE ?=
SEEDS ?= 200
SEED ?=
SECONDS ?= 60
TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)

# There are four builds (CONTRIBUTING.md). Each always selects the same packages, and chooses with
# --bin and --test: another -p would change the features, and compile the dependencies again.
SHIPPED_PACKAGES := -p kuorum-controller -p kuorum-broker -p kuorum-server -p kuorum-cli
RELEASE_PACKAGES := $(SHIPPED_PACKAGES) -p kuorum-chaos-tests -p kuorum-sim -p kuorum-bench
# For `dev` and `chaos`. Their features are among the dev-dependencies in chaos-tests/Cargo.toml, which
# `cargo build` applies only if it is asked for a test or an example too.
TEST_PACKAGES := --workspace
RELEASE_BUILD := cargo build --release --locked $(RELEASE_PACKAGES)
TEST_BUILD := cargo build --locked $(TEST_PACKAGES) --example group_commit
CARGO_TEST := cargo test --locked $(TEST_PACKAGES)

# The target that builds the programs to run: build (release), chaos-build or smoke-build (dev).
PROGRAMS := build
conformance migration archive-s3 archive-azure archive-google parity parity-replay page-test page-smoke chaos-upgrade: PROGRAMS := chaos-build
DIRECTORY_OF_build := release
DIRECTORY_OF_chaos-build := chaos
DIRECTORY_OF_smoke-build := debug
BIN_DIR ?= $(TARGET_DIR)/$(DIRECTORY_OF_$(PROGRAMS))
# Lets a target have $$(PROGRAMS), with its own value, as a prerequisite.
.SECONDEXPANSION:

# Simulations, faults and chaos need the test features, so they never use the release build.
SUITE_PROFILE := $(if $(filter smoke-build,$(PROGRAMS)),dev,chaos)
SUITE_DIR := $(TARGET_DIR)/$(subst dev,debug,$(SUITE_PROFILE))
SUITE_BUILD := $(TEST_BUILD) --profile $(SUITE_PROFILE)

# FROM=directory gives a suite finished programs. The harness still comes from the test build.
ifneq ($(FROM),)
WITH_PROGRAMS = HARNESS="$(BIN_DIR)/harness" BIN_DIR="$(FROM)" HARNESS_BIN_DIR="$(FROM)"
power-cut: PROGRAMS := chaos-build
endif

# `SET=` on the command line, with nothing in it, takes stored settings away.
SET_CLEARED := $(if $(SET),,$(findstring command line,$(origin SET)))
export CLUSTER_DIR PORT_BASE SET SET_CLEARED SECURE SITES ARCHIVE BIN_DIR

# Link the system's OpenSSL if it is recent enough, which saves minutes. With 0, cargo compiles its own.
ifndef OPENSSL_NO_VENDOR
OPENSSL_NO_VENDOR := $(shell pkg-config --atleast-version=3 openssl 2>/dev/null && echo 1 || echo 0)
endif
export OPENSSL_NO_VENDOR

CLUSTER := deploy/cluster.sh

define HELP
A cluster on this machine
  up            build, then start three controllers and three brokers; SITES=2 for two sites
  status        show the processes and the cluster's health
  env           point `kuorum` at the cluster: export $$(make -s env)
  logs          show all processes' logs, merged by time
  kill-broker   kill a broker: make kill-broker ID=1; or a whole site: make kill-site SITE=b
  start-broker  start it again: make start-broker ID=1; or make start-site SITE=b
  down          stop the cluster, and keep its data
  clean         stop the cluster, and delete its data

See it work
  tour          seven stories of order, retries, transactions and failover; STORY=name tells one
  demo          kill a leader under 100,000 bank transfers, and count what was lost

Test and install it
  test          unit, property, simulation and multi-process tests
  chaos         real processes under kills, cut links and disk faults; SCENARIO=name runs one
  conformance   stock Kafka clients against a real cluster
  bench         benchmarks; PEER=kafka runs them beside Apache Kafka
  install       programs, completions and manual pages: PREFIX=/usr/local

`make help-all` lists every target with its options.
endef

.PHONY: help help-all
help: ; @:$(info $(HELP))

help-all:
	@grep -hE '^([a-z0-9%-]+:.*## |##@ )' $(MAKEFILE_LIST) | sed '1!s/^##@/\n&/; s/##@ //; s/^\([a-z0-9%-]*\):[^#]*## /  \1\t/; s/\$$\$$/$$/' | expand -t 24

##@ The local cluster: CLUSTER_DIR=.cluster PORT_BASE=9092 SET="key=value …", SECURE=1 for TLS, passwords and ACLs, ARCHIVE=1 for tiering and restore points, SITES=2 or 3 for racks (docs/sites.md)

.PHONY: build product up down clean status logs env demo tour
build: ## all programs, optimised, with the test and benchmark tools
	$(RELEASE_BUILD) --bins

product: ## only kuorum-controller, kuorum-broker, kuorum-server and kuorum, optimised
	$(RELEASE_BUILD) --bin kuorum-controller --bin kuorum-broker --bin kuorum-server --bin kuorum

up: product ## build, then start three controllers and three brokers (a new cluster, or the one in CLUSTER_DIR)
	@$(CLUSTER) up

down: ## stop all processes; the data stays
	@$(CLUSTER) down

clean: ## stop all processes and delete the data
	@$(CLUSTER) clean

status: ## nodes, processes and health
	@$(CLUSTER) status

logs: ## the logs of all processes, merged by time
	@$(CLUSTER) logs

env: ## where the cluster is, for kuorum: export $$(make -s env)
	@$(CLUSTER) env

VERBS := kill stop start pause resume
.PHONY: $(foreach v,$(VERBS),$(v)-broker $(v)-controller $(v)-node) wipe-broker
$(foreach v,$(VERBS),$(v)-broker): ; @ANNOTATE=1 $(CLUSTER) $(firstword $(subst -, ,$@)) broker $(ID)
$(foreach v,$(VERBS),$(v)-controller): ; @ANNOTATE=1 $(CLUSTER) $(firstword $(subst -, ,$@)) controller $(ID)
$(foreach v,$(VERBS),$(v)-node): ; @ANNOTATE=1 $(CLUSTER) $(firstword $(subst -, ,$@)) node $(ID)
wipe-broker: ## delete a stopped broker's data: wipe-broker ID=n (likewise kill-, stop-, start-, pause-, resume- and -broker, -controller, -node)
	@$(CLUSTER) wipe broker $(ID)

.PHONY: wipe-controller replace-controller
wipe-controller: ## delete a stopped controller's data: wipe-controller ID=n
	@$(CLUSTER) wipe controller $(ID)
replace-controller: ## start a wiped controller and make it a voter again: replace-controller ID=n
	@$(CLUSTER) replace controller $(ID)

.PHONY: $(addsuffix -site,$(VERBS) wipe)
$(addsuffix -site,$(VERBS)): ; @ANNOTATE=1 $(CLUSTER) $(firstword $(subst -, ,$@)) site $(SITE)
wipe-site: ## delete the data of a stopped site's brokers and controller: wipe-site SITE=b (likewise kill-, stop-, start-, pause- and resume-site)
	@$(CLUSTER) wipe site $(SITE)

.PHONY: add-broker
add-broker: ## one more broker, to move replicas to: add-broker ID=4 (up to 9; from 5 with SITES=2)
	@$(CLUSTER) add broker $(ID)

demo: product ## kill a leader under 100,000 bank transfers, and count what was lost
	$(RELEASE_BUILD) --bin harness
	@$(BIN_DIR)/harness demo

tour: product ## seven stories on a cluster of their own (docs/tour.md): STORY=order, retry, semantics, transaction, failover, crisis or outage
	$(RELEASE_BUILD) --bin harness
	@$(BIN_DIR)/harness tour $(STORY)

##@ Installing and packaging: FROM=directory takes finished programs instead of building them

PREFIX ?= /usr/local
DIST_DIR ?= $(TARGET_DIR)/dist
# amd64 or arm64. With FROM, the programs decide, and an ARCH that contradicts them is refused.
ARCH ?=
export ARCH
STATIC_TARGET ?= $(patsubst amd64,x86_64,$(patsubst arm64,aarch64,$(or $(ARCH),$(shell uname -m))))-unknown-linux-gnu
STATIC_BINS ?= --bin kuorum --bin kuorum-server
STATIC := $(if $(FROM),,static)
STATIC_DIR = $(or $(FROM),$(TARGET_DIR)/$(STATIC_TARGET)/release)

.PHONY: install static dist image dist-check cargo-install-check image-check chart-check
# Not every shell expands the tilde of PREFIX=~/.local.
install: $(if $(FROM),,product) ## programs, completions and manual pages: PREFIX=/usr/local
	@deploy/package/install.sh "$(or $(FROM),$(TARGET_DIR)/release)" "$(DESTDIR)$(patsubst ~/%,$(HOME)/%,$(PREFIX))"

static: ## the programs, optimised and without shared libraries; ARCH=arm64, here and for dist and image, cross-compiles
	deploy/package/static.sh $(STATIC_TARGET) $(SHIPPED_PACKAGES) $(STATIC_BINS)
	install -C -D -t $(TARGET_DIR)/$(STATIC_TARGET)/release $(addprefix $(TARGET_DIR)/$(STATIC_TARGET)/shipped/,$(filter-out --bin,$(STATIC_BINS)))
	for role in broker controller; do ln -sf kuorum-server $(TARGET_DIR)/$(STATIC_TARGET)/release/kuorum-$$role; done

dist: $(STATIC) ## a static archive, a Debian package, a bill of materials and checksums: DIST_DIR=target/dist
	@deploy/package/dist.sh "$(STATIC_DIR)" "$(DIST_DIR)"

image: $(STATIC) ## the images kuorum and kuorum-test: IMAGE=kuorum, BUILDER=docker, podman or buildah
	@deploy/package/image.sh "$(STATIC_DIR)"

dist-check: $(STATIC) ## the README's example, from the installed archive and package, and an upgrade of the package; needs root. BEFORE=directory of older programs
	@BEFORE="$(BEFORE)" chaos-tests/packages/installed.sh "$(STATIC_DIR)"

cargo-install-check: ## the same after `cargo install` from a clone
	@OPENSSL_NO_VENDOR=0 chaos-tests/packages/installed.sh --cargo

image-check: $(STATIC) ## the images under Docker, Compose and Testcontainers: DEFINITIONS=FILE, PARTS="tools three"
	@DEFINITIONS="$(DEFINITIONS)" PARTS="$(PARTS)" chaos-tests/packages/run.sh images "$(STATIC_DIR)"

chart-check: $(STATIC) ## the Helm chart on a real cluster: CHART_KUBECONFIG=FILE, CHART_LOAD=COMMAND, BEFORE=directory of older programs, PARTS="faults upgrade" (docs/kubernetes.md)
	@BEFORE="$(BEFORE)" PREVIOUS="$(PREVIOUS)" PARTS="$(PARTS)" chaos-tests/packages/run.sh chart "$(STATIC_DIR)"

ARM64_TARGET := aarch64-unknown-linux-gnu
ARM64_STATIC := $(if $(ARM64_FROM),,arm64-static)
ARM64_DIR := $(or $(ARM64_FROM),$(TARGET_DIR)/$(ARM64_TARGET)/release)

.PHONY: arm64-toolchain arm64-static arm64-check
arm64-toolchain: ## install what ARCH=arm64 needs on an x86-64 Debian machine
	@deploy/package/arm64-toolchain.sh

arm64-static:
	$(MAKE) static STATIC_TARGET=$(ARM64_TARGET)

arm64-check: $(STATIC) $(ARM64_STATIC) ## the arm64 packages and images under qemu-user, and their data on x86-64; needs root. ARM64_FROM=directory of arm64 programs
	@chaos-tests/packages/arm64.sh "$(ARM64_DIR)" "$(STATIC_DIR)"

.PHONY: first-cluster first-cluster-smoke
first-cluster: ## the commands of docs/first-cluster.md, from a clone and with make dist
	CARGO_TARGET_DIR="$(TARGET_DIR)" chaos-tests/packages/first-cluster.sh

first-cluster-smoke: ## the same in seconds, with the programs in BIN_DIR; after `make build`
	chaos-tests/packages/first-cluster.sh "$(BIN_DIR)"

##@ Tests and simulations

.PHONY: test test-build sim sim-smoke sim-smoke-build sim-mutations sim-shells shells-build conformance bench bench-client bench-failover bench-security fuzz chaos chaos-smoke chaos-mutations chaos-build smoke-build
HAS_NEXTEST = $(shell cargo nextest --version 2>/dev/null)
test-build:
	$(CARGO_TEST) --no-run

# The same random cases each time, so that a test fails by a change and not by luck. PROPTEST_RNG_SEED=n looks at others.
test: export PROPTEST_RNG_SEED ?= 1
test: ## unit, table, property, simulation and multi-process tests, under cargo-nextest if it is installed
	$(if $(HAS_NEXTEST),cargo nextest run --locked $(TEST_PACKAGES) && $(CARGO_TEST) --doc,$(CARGO_TEST))

.PHONY: python-test
python-test: ## the unit tests of what the Python suites share, and of the release's checks
	python3 -B chaos-tests/python/test_waiting.py
	python3 -B -m unittest discover -s chaos-tests/release

.PHONY: client-stories client-outside
client-stories: test-build ## the client's examples, and applications under kills (part of `test`); ARGS=--ignored: two minutes without a leader
	$(CARGO_TEST) --test applications -- --nocapture $(ARGS)

client-outside: ## a project outside the checkout adds the client with `cargo add --git`
	client/tests/outside.sh

sim: sim-build $(if $(SEED),,shells-build) ## seeded simulation of replication and elections: SEEDS=n, or SEED=s to replay one; a tenth as many of sim-shells
	$(SUITE_DIR)/sim $(if $(SEED),--seed $(SEED),--seeds $(SEEDS))
	$(if $(SEED),,$(SUITE_DIR)/sim-shells --seeds $$(( ($(SEEDS) + 9) / 10 )))

# Unoptimised seeds are slow, so these are few, and come after those that `test` has run.
sim-smoke: smoke-build ## the seeds that CI runs
	$(TARGET_DIR)/debug/sim --from 59 --seeds 5
	$(TARGET_DIR)/debug/sim-shells --from 7 --seeds 2

# Tests inside libraries run from `dev`, because --lib compiles those of every crate.
sim-mutations: ## the simulation and its scripted runs with each rule removed, one at a time: each time a property must be found broken
	$(CARGO_TEST) --profile $(SUITE_PROFILE) --test sim --test shells -- --ignored
	$(CARGO_TEST) --lib --test rules -- --ignored ::mutation_ $(addprefix --skip ,$(STORAGE_MUTATIONS))

sim-shells: shells-build ## controllers with openraft, brokers and clients on a simulated network and disks: SEEDS=n, or SEED=s to run one again
	$(SUITE_DIR)/sim-shells $(if $(SEED),--seed $(SEED),--seeds $(SEEDS))
	$(if $(SEED),,$(CARGO_TEST) --lib -- --ignored faults::archive:: --skip ::mutation_)

.PHONY: faults faults-smoke faults-mutations
FAULTS = faults '$(or $(CASE),*)' $(addprefix --seed ,$(SEED))
REAL_FAULTS = $(filter process/%,$(or $(CASE),process/*))
faults: $(if $(REAL_FAULTS),suite-build,shells-build) ## one fault on one node at a time, and innocent causes (docs/faults.md): CASE='disk/*' selects cases, SEED=n varies them
	$(if $(FROM),$(if $(filter process/%,$(CASE)),,$(error only CASE='process/*' can use FROM: the other cases are simulated)))
	$(if $(filter process/%,$(CASE)),,$(SUITE_DIR)/sim-shells $(FAULTS))
	$(if $(REAL_FAULTS),$(WITH_PROGRAMS) $(SUITE_DIR)/harness $(FAULTS))

faults-smoke: smoke-build ## twelve of those cases, which SAMPLE=n selects, as in CI
	$(TARGET_DIR)/debug/sim-shells $(FAULTS) --sample 12 $(addprefix --sample-seed ,$(SAMPLE))

WITHOUT := $(SUITE_DIR)/sim-shells faults --without
STORAGE_MUTATIONS := journal::tests::mutation_ log_dirs::fault_tests::mutation_
faults-mutations: shells-build ## cases with one fix removed at a time: each time a case must fail
	$(WITHOUT) ActiveFileWins setting/log.retention.hours/missing/active
	$(WITHOUT) LogStartCheckpointIsBelieved 'file/log-start-offset-checkpoint/flipped/*'
	$(WITHOUT) DamageIsNotRepaired file/closed.log/flipped/running/leader
	$(WITHOUT) ReadsGoUnchecked 'file/*.log/flipped/running/leader'
	$(WITHOUT) RestoredReplicaLeads disk/older/power-cut/leader
	$(WITHOUT) JournalNotReplayed 'disk/unsynced/*'
	$(WITHOUT) ImpairedKeepsLeading link/internal-port/leader
	$(WITHOUT) StalledLeaderShrinks link/large-packets/leader
	$(WITHOUT) BadBlockFailsDirectory file/closed.log/unreadable/running/leader
	$(WITHOUT) MetadataUnconfirmed stale/retention/leader
	$(WITHOUT) FollowerSkipsPurges 'stale/tombstones/*'
	$(WITHOUT) EpochsProveHistory 'stale/snapshots/*'
	$(WITHOUT) TermsProveHistory 'stale/snapshots/*'
	$(WITHOUT) LastReplicaUnchecked 'disk/last-replica/*'
	$(WITHOUT) LookupsInDeadlines lookups/5s/active
	$(WITHOUT) LapsedSessionAcknowledges innocent/paused/in-sync/acks-1
	$(WITHOUT) HandoverIgnoresBacklog innocent/planned/drain/acks-1
	$(WITHOUT) AcknowledgedAloneNotSalvaged innocent/paused/lagging/acks-1
	$(WITHOUT) HungDiskAlwaysYields innocent/everywhere/slow-syncs/acks-all
	$(WITHOUT) ClockJumpExpiresAtOnce innocent/clocks/two-controllers/acks-all
	$(WITHOUT) RestartTrustsOwnClock innocent/clocks/broker-restarts/acks-all
	$(WITHOUT) ShortageFailsDirectory innocent/brief/descriptors/acks-all
	$(WITHOUT) UnreadableIsGivenUpAtOnce innocent/brief/unreadable-last-copy/acks-all
	$(WITHOUT) AbsentDirectoryIsForgotten innocent/brief/volume-missing/acks-all
	$(CARGO_TEST) --lib -- --ignored $(STORAGE_MUTATIONS) quorum::tests::degraded::mutation_

.PHONY: sim-build suite-build
TEST_BINS := $(addprefix --bin ,kuorum-controller kuorum-broker kuorum-server kuorum harness sim sim-shells)
chaos-build:
	$(TEST_BUILD) --profile chaos $(TEST_BINS)
smoke-build sim-smoke-build:
	$(TEST_BUILD) $(TEST_BINS)
suite-build:
	$(SUITE_BUILD) $(TEST_BINS)
sim-build:
	$(SUITE_BUILD) --bin sim
shells-build:
	$(SUITE_BUILD) --bin sim-shells

fuzz: ## every decoder against hostile bytes: SECONDS=n for each target
	broker/protocol/fuzz/run.sh $(SECONDS)

##@ Real processes and other clients: PROGRAMS=build runs conformance, parity, the page's tests and upgrades on release programs; FROM=directory runs a suite on finished ones

CHAOS = $(WITH_PROGRAMS) $(SUITE_DIR)/harness chaos $(ARGS)
chaos: suite-build ## every scenario with real processes, each with a report in .chaos-report: SCENARIO=name, SEED=1, SCALE=1 (10 is a tenth of the power cut), SECURE=1
	-@chaos-tests/conformance/install.sh older-librdkafka java librdkafka share-franz-go
	$(CHAOS) $(addprefix --scenario ,$(SCENARIO))

chaos-mutations: suite-build ## every scenario with each rule it guards removed from the programs, one at a time: each time it must fail. SCENARIO=name
	$(CHAOS) --mutations --scale 10 $(addprefix --scenario ,$(SCENARIO))

.PHONY: soak soak-smoke
soak: suite-build ## applications on stock clients under seeded faults and routine operations: MINUTES=10, SEED=1, SECURE=1, RTT_MS=20 between the nodes
	chaos-tests/conformance/install.sh soak
	$(WITH_PROGRAMS) $(SUITE_DIR)/harness soak $(ARGS)

soak-smoke: smoke-build ## the three minutes of it that CI runs
	chaos-tests/conformance/install.sh soak
	$(WITH_PROGRAMS) $(TARGET_DIR)/debug/harness soak --minutes 3

.PHONY: power-cut
power-cut: $$(PROGRAMS) ## power cuts under one replica on ext4 and XFS images, with and without the journal's replay; needs root and xfsprogs
	$(WITH_PROGRAMS) $(BIN_DIR)/harness power-cut $(ARGS)

.PHONY: chaos-upgrade
PREVIOUS := bae244e3
chaos-upgrade: $$(PROGRAMS) ## upgrade the previous release under load, roll back, upgrade again and finalize, open and secured; it is built from git history unless BEFORE=directory of its programs
	$(if $(BEFORE),,chaos-tests/upgrade/build-release.sh $(PREVIOUS) $(TARGET_DIR)/$(PREVIOUS))
	chaos-tests/conformance/install.sh librdkafka
	$(or $(CONFORMANCE_DIR),.conformance)/python/bin/python chaos-tests/upgrade/upgrade.py --programs $(or $(FROM),$(BIN_DIR)) --before $(or $(BEFORE),$(TARGET_DIR)/$(PREVIOUS)/debug) $(ARGS)

chaos-smoke: smoke-build ## the scenarios that CI runs, five fixed and two that SAMPLE=n selects; SECURE=1 runs them with TLS, logins and ACLs
	-@chaos-tests/conformance/install.sh older-librdkafka java librdkafka share-franz-go
	$(WITH_PROGRAMS) $(TARGET_DIR)/debug/harness chaos --smoke --scale 10

conformance: $$(PROGRAMS) ## other people's Kafka clients against a real local cluster; DEV=1: against kuorum dev
	$(WITH_PROGRAMS) chaos-tests/conformance/run.sh

.PHONY: migration
migration: $$(PROGRAMS) ## mirror from Apache Kafka: any of PARTS="records streams errors back outage 2.3 2.8 3.9 4.4"
	$(WITH_PROGRAMS) CLIENTS=migration PARTS="$(PARTS)" chaos-tests/conformance/run.sh

.PHONY: archive-s3 archive-azure archive-google
archive-s3: $$(PROGRAMS) ## the archive against a real S3 server: PARTS as in chaos-tests/README.md; MB=2000 is what `restores` writes
archive-azure: $$(PROGRAMS) ## the same against Azurite
archive-google: $$(PROGRAMS) ## the same against fake-gcs-server
archive-s3 archive-azure archive-google:
	$(WITH_PROGRAMS) CLIENTS=archive STORE=$(@:archive-%=%) PARTS="$(PARTS)" chaos-tests/conformance/run.sh

.PHONY: page-test page-smoke screenshot bench-page
page-test: $$(PROGRAMS) ## the web page in headless Chromium, on an open and a secure cluster; SCREENSHOTS=directory saves every view
	chaos-tests/conformance/install.sh share-librdkafka serializers streams
	$(WITH_PROGRAMS) chaos-tests/page/run.sh test

page-smoke: $$(PROGRAMS) ## the one of those tests that CI runs: a failover appears in the history
	$(WITH_PROGRAMS) chaos-tests/page/run.sh smoke

screenshot: $$(PROGRAMS) ## docs/page.png, the README's picture of a failover
	chaos-tests/page/run.sh screenshot

.PHONY: parity parity-replay
parity: $$(PROGRAMS) ## the same requests, certificates and tokens to Kuorum and to Apache Kafka, with the answers compared: SEEDS=n, or SEED=s to replay one
	$(WITH_PROGRAMS) chaos-tests/parity/run.sh live $(if $(SEED),--seed $(SEED),--seeds $(SEEDS)) $(ARGS)

parity-replay: $$(PROGRAMS) ## a few of those sequences against recorded answers, without a Kafka
	$(WITH_PROGRAMS) chaos-tests/parity/run.sh replay $(ARGS)

##@ Releasing (docs/releasing.md)

RELEASE_DIR ?= $(TARGET_DIR)/release-check
STATE ?= $(RELEASE_DIR)/state.jsonl
SAVED_STATE := chaos-tests/release/results.jsonl
CHECKED_BUILDS := $(STATIC) chaos-build $(if $(filter arm64-check,$(or $(PARTS),arm64-check) $(KEEP)),$(ARM64_STATIC))
# KEEP applies to the programs of this commit, so they are built even with PARTS=none.
ONLY_TABLE := $(if $(KEEP),,$(filter none,$(PARTS)))
# The default ports are those of `make up`, which may be in use.
RELEASE_CHECK = python3 -B chaos-tests/release/release_check.py --shipped "$(STATIC_DIR)" --chaos "$(TARGET_DIR)/chaos" --arm64 "$(ARM64_DIR)" \
	--state "$(STATE)" --work "$(RELEASE_DIR)" --port-base $(patsubst 9092,14092,$(PORT_BASE)) --previous "$(PREVIOUS)" --keep "$(KEEP)"
DENY_CONFIG ?= deny.toml
OPENSSL_ADVISORIES ?= https://github.com/openssl/release-metadata

$(STATE):
	@install -D -m 644 $(SAVED_STATE) "$@"

.PHONY: release-precheck release-check release-save advisories
release-precheck: $(STATE) $(if $(ONLY_TABLE),,chaos-build) ## the secured chaos and the soaks on the chaos build, before the shipped programs are built; takes the variables of release-check
	@exec $(RELEASE_CHECK) --early $(PARTS)

release-check: $(STATE) $(if $(ONLY_TABLE),,$(CHECKED_BUILDS)) ## the long suites, on the shipped programs where they can use them; takes hours, and resumes: PARTS="chaos soak", PARTS=none for the table, KEEP="page sim" after a fix that they do not cover, STATE=file
	@exec $(RELEASE_CHECK) $(PARTS)

release-save: $(STATE) ## copy the results so far into the checkout, so that another machine can continue the check
	@cmp -s -n "$$(wc -c <$(SAVED_STATE))" $(SAVED_STATE) "$(STATE)" || \
		{ echo "$(SAVED_STATE) has results that $(STATE) lacks: join the two files by hand" >&2; exit 1; }
	cp "$(STATE)" $(SAVED_STATE)

# A new directory, because cargo-deny passes on its old copy of the database if a fetch fails.
advisories: ## known vulnerabilities of the crates and of the linked OpenSSL; needs cargo-deny and the network
	@fresh=$$(mktemp -d) || exit; trap 'rm -rf "$$fresh"' EXIT; \
		RUSTSEC_DIR=$$fresh cargo deny --locked check --config "$(DENY_CONFIG)" advisories; crates=$$?; \
		[ -n "$$(ls -A "$$fresh" | grep -vx db.lock)" ] || { echo "The crates were NOT checked: no database was fetched" >&2; crates=1; }; \
		python3 -B chaos-tests/release/openssl_advisories.py "$(OPENSSL_ADVISORIES)" && exit $$crates

##@ Benchmarks, which fail on a regression

bench: build ## most benchmarks; fails if a figure has regressed: PARTS=cluster,interference,… (chaos-tests/bench/peer/README.md); PARTS=distance: with delays between the nodes, as root; BEFORE=directory of older programs; PEER=kafka: beside Apache Kafka, and bench-peer and bench-mirror too
	PARTS="$(PARTS)" PEER="$(PEER)" BEFORE="$(BEFORE)" chaos-tests/bench/run.sh $(ARGS)

PEER_ARGS = $(if $(BEFORE),--before "$(BEFORE)") $(ARGS)
# Refused before the build, which takes minutes.
ifneq ($(and $(filter bench bench-peer bench-queues bench-interference,$(MAKECMDGOALS)),$(filter-out kafka,$(PEER))),)
$(error PEER=$(PEER) is unknown: the only peer is PEER=kafka)
endif

.PHONY: bench-peer bench-long bench-fencing bench-limits
bench-peer: build ## bulk, small, transactional and secured loads beside Apache Kafka: BEFORE=directory of older programs, ARGS=--help
	chaos-tests/bench/peer/comparison.py $(PEER_ARGS)

bench-long: build ## writes at 60 % of the disk's speed; counts gaps over 100 ms and watches memory: MINUTES=10, ARGS=--help; ARGS=--tail: the slowest small writes during retention and compaction; ARGS=--churn, ARGS=--stalls: memory with short-lived clients, and after stalls
	chaos-tests/bench/peer/long_run.py $(addprefix --minutes ,$(MINUTES)) $(ARGS)

bench-fencing: build ## busy cores and a slow disk; a fenced broker is an error: MINUTES=60, ARGS=--help
	chaos-tests/bench/peer/fencing.py $(addprefix --minutes ,$(MINUTES)) $(ARGS)

bench-limits: build ## a quota that is missed by 10 %, or memory beyond queued.max.request.bytes, is an error: ARGS=--help
	chaos-tests/bench/peer/limits.py $(ARGS)

.PHONY: bench-interference
bench-interference: build ## the latency of small writes during a backfill, a cold read, copies and uploads, beside an idle cluster (part of bench): BEFORE=directory of older programs, PEER=kafka, ARGS=--help
	chaos-tests/bench/peer/interference.py $(if $(PEER),--kafka) $(PEER_ARGS)

.PHONY: bench-scrub
bench-scrub: build ## the latency of small writes with the scrub running and paused (part of bench): ARGS=--help
	chaos-tests/bench/peer/scrub.py $(ARGS)

.PHONY: bench-search
bench-search: build ## the speed of searching plain and Avro records, and its cost to producers and the quorum (part of bench): ARGS=--help
	chaos-tests/bench/peer/search.py $(ARGS)

.PHONY: bench-archive
bench-archive: build ## what the archive costs writes and commits; reading and restoring from it (part of bench): ARGS=--help
	chaos-tests/bench/peer/archive.py $(ARGS)

.PHONY: bench-queues
bench-queues: build ## share groups: cost, scaling with order, failover, idle groups and memory (part of bench): PEER=kafka, ARGS=--help
	chaos-tests/bench/peer/queues.py $(if $(PEER),--kafka) $(ARGS)

.PHONY: bench-mirror
bench-mirror: build ## a mirror beside MirrorMaker 2: catching up, lag and promotion: ARGS=--help
	chaos-tests/bench/peer/mirroring.py $(ARGS)

.PHONY: bench-dev
bench-dev: build ## how soon kuorum dev is usable and what it takes when idle, beside one Kafka node: ARGS=--help
	$(BIN_DIR)/bench dev --peer chaos-tests/bench/peer/kafka.sh $(ARGS)

bench-client: build ## the last part of bench alone: our client beside librdkafka, ordered workers, dedup
	chaos-tests/bench/client.sh

.PHONY: bench-metadata
bench-metadata: build ## the controllers with 100,000 partitions, and with 20,000 topics created and deleted (part of bench): ARGS=--help
	$(BIN_DIR)/bench metadata $(ARGS)

bench-security: build ## TLS as a share of plaintext per CPU-second, auditing every topic, an ACL check and a storm of logins: ARGS=--help
	$(BIN_DIR)/bench security $(ARGS)

bench-failover: build ## how long writes stop when a leader dies or freezes, for our producer, librdkafka and Java: KILLS=50 PAUSES=5 STOCK_KILLS=50 STOCK_PAUSES=1 MACHINES=5; picture in .bench/failover.html
	$(BIN_DIR)/bench failover

bench-page: build ## the web page's size, speed and cost, with 10,000 partitions and 5,000 groups
	chaos-tests/page/run.sh bench

##@ Checking the code

.PHONY: verify fmt-check clippy lint alerts deny layers features links doc fix
verify: fmt-check layers features links clippy doc test ## the quick part of what CI runs (.ci/run is all of it); never edits a file

fmt-check:
	cargo fmt --all --check

# The databases that the client can keep effects in. The programs are built without them.
STORES := --features kuorum-client/postgres,kuorum-client/sqlite
# First the product as it is released, then everything with the test features.
clippy:
	cargo clippy --locked $(RELEASE_PACKAGES) --lib --bins -- -D warnings
	cargo clippy --locked $(TEST_PACKAGES) --all-targets -- -D warnings

lint: ## the linters of Python, shell, JavaScript, C, Go, Java and the GitHub workflow; needs what .ci/install installs
	.ci/checks/lint/run.sh

alerts: ## test the Prometheus alert rules; needs promtool
	promtool check rules deploy/monitoring/alerts.yml
	promtool test rules deploy/monitoring/alerts.test.yml

deny: ## licences, sources and bans of dependencies; needs cargo-deny
	cargo deny --locked check bans licenses sources

layers: ## which crate and module may import which (docs/ARCHITECTURE.md)
	.ci/checks/layers.sh
	.ci/checks/modules.py

features: ## that no program for users is built with a feature for tests
	.ci/checks/features.sh "$(TEST_PACKAGES)" "$(RELEASE_PACKAGES)" "$(SHIPPED_PACKAGES)"

links: ## relative links and anchors in all Markdown files
	.ci/checks/links.sh

doc:
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps -q $(STORES)

fix: ## format, and let clippy mend what it can
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
