# `make` lists the targets. Each long step writes to target/logs and prints one line.
#
# CARGO_TARGET_DIR is respected. Built binaries of the testbed are kept in $ETCD_OPERATOR_CACHE
# (~/.cache/etcd-operator), named by their versions.

.DEFAULT_GOAL := help
.PHONY: docs help setup simulate demo demo-draw demo-down check test test-fast test-slow shards test-release test-testbed testbed testbed-down on-testbed lint crds chaos fuzz image plugin bench bench-reconciles bench-bringup bench-disruption bench-life bench-data bench-fleet bench-plugin bench-undo

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(MAKEFILE_LIST) | while IFS='|' read -r verb what; do \
	  printf '  make %-13s %s\n' "$$verb" "$$what"; done

setup: ## Install what the build and make check need, and check that everything compiles
	@hack/setup

demo: ## Start a local Kubernetes and watch a three-member etcd form (sudo). CLUSTER=current uses your kubectl context
	@hack/demo up

demo-draw: ## Draw docs/demo.svg from the recording of the last make demo
	@hack/demo draw

demo-down: ## Remove the demo
	@hack/demo down

check: ## Run format, lints, plain tests and a short simulation. Needs only Linux and Rust
	@hack/test check

test: ## Run the plain tests, real servers, and each feature once on Kubernetes. Without root, Go or conda, it runs the plain tests and says so
	@hack/test all

test-fast: check ## The same as check

test-slow: ## Run all other tests, for hours. SHARD=name runs one shard. SEED=n repeats the delays of delayed-… (root)
	@hack/test slow $(SHARD)

shards: ## List the shards of test-slow
	@hack/tiers shards

test-release: ## Build a release, push it to a local registry, and use it. ARCHES=amd64 leaves out arm64 (root)
	@hack/rehearse

test-testbed: ## Run only the end-to-end tests of make test (root)
	@hack/test testbed

testbed: ## Start a Kubernetes for on-testbed and keep it running (root)
	@hack/test up

on-testbed: ## Run the end-to-end tests whose name contains TEST on the Kubernetes of make testbed
	@hack/test one "$(TEST)"

testbed-down: ## Stop the Kubernetes of make testbed
	@hack/test down

simulate: ## Print what the operator does in one simulated schedule. SEED=n selects the schedule
	@SIM_SEED="$(or $(SEED),1)" cargo test --quiet --locked -p etcd-operator-core --test simulation -- --nocapture no_schedule

chaos: ## Inject random faults into three clusters for MINUTES minutes (10). SEED=n repeats a run's faults (root)
	@MINUTES="$(MINUTES)" SEED="$(SEED)" hack/chaos

fuzz: ## Fuzz the readers of backups and certificates for MINUTES minutes each (10). Needs cargo-fuzz
	@MINUTES="$(MINUTES)" hack/fuzz

lint: ## Run rustfmt, clippy and, where installed, shellcheck, go vet, actionlint and cargo-deny
	@hack/test lint

docs: crds ## Regenerate the reference pages, manifests and simulation stories
	UPDATE_DOCS=1 cargo test --quiet --locked -p etcd-operator --test plain -- catalogue:: docs::
	UPDATE_DOCS=1 cargo test --quiet --locked -p etcd-operator-core --test simulation the_stories

crds: ## Regenerate deploy/crds and deploy/examples from the Rust types, and copy them into the chart
	cargo run --quiet --locked --bin crdgen -- deploy/crds
	hack/chart-files

image: ## Build the operator's image as an archive, without a container engine. ARCH=arm64 cross-compiles
	@hack/image

plugin: ## Build kubectl-etcd for this machine, with its krew manifest
	@hack/plugin

bench: ## Benchmark the decision code (criterion; results in target/criterion)
	cargo bench --locked -p etcd-operator --bench decisions

bench-reconciles: ## Benchmark reconciles a second in fleets of CLUSTERS (100 1000 10000) clusters (Linux, 2 min once built)
	cargo run --quiet --locked --release -p etcd-operator-reconciles --features jemalloc -- $(CLUSTERS)

bench-bringup: ## Benchmark cluster creation: time, requests, CPU, memory (root, 20 min)
	@hack/bench bringup

bench-disruption: ## Benchmark what clients suffer during maintenance. Settings in benches/disruption.rs (root)
	@hack/bench disruption

bench-life: ## Benchmark scaling, rollouts, member replacement, outage detection and ten idle minutes (root, 40 min)
	@hack/bench life

bench-data: ## Benchmark a continuous backup, and snapshots, a restore and a defragmentation of 8 GiB, or GIB=n (root, disk for three copies)
	@GIB="$(GIB)" hack/bench data

bench-plugin: ## Benchmark the commands of the plugin, or of the binary in PLUGIN, beside kubectl (root, 5 min)
	@hack/bench plugin

bench-undo: ## Benchmark the history of WRITES (1000000) writes, and an undo in a database of GIB (1) GiB (root, 10 min)
	@hack/bench undo

bench-fleet: ## Benchmark CLUSTERS (1000) mTLS clusters of simulated members. HEAP=1 profiles memory; more in hack/bench (root, 45 min)
	@CLUSTERS="$(CLUSTERS)" OPERATOR="$(OPERATOR)" hack/bench fleet
