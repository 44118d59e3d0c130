# The verbs of this project. `make` lists them. Each long step writes to target/logs and prints one line.
#
# CARGO_TARGET_DIR is respected. Built binaries of the testbed are kept in $ETCD_OPERATOR_CACHE
# (~/.cache/etcd-operator), named by their versions.

.DEFAULT_GOAL := help
.PHONY: docs help setup simulate demo demo-draw demo-down test test-fast test-slow test-testbed testbed testbed-down on-testbed lint crds chaos image plugin bench bench-bringup bench-life bench-data bench-fleet

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(MAKEFILE_LIST) | while IFS='|' read -r verb what; do \
	  printf '  make %-13s %s\n' "$$verb" "$$what"; done

setup: ## Make this checkout ready for an editor and the tests, and say what is missing
	@.ci/setup

demo: ## A real Kubernetes grows a three-member etcd before your eyes. CLUSTER=current uses the cluster of your kubectl
	@.ci/demo up

demo-draw: ## Draw docs/demo.svg from what the last make demo showed
	@.ci/demo draw

demo-down: ## Remove the demo
	@.ci/demo down

test: ## All that CI runs
	@.ci/test all

test-fast: ## What needs no testbed: lints, unit tests, simulation in small, drift
	@.ci/test fast

test-slow: ## Variations and tests that wait for minutes, the main ones again with TLS and auth, and a million simulated schedules (root)
	@.ci/test slow

test-testbed: ## Only the tests on a real Kubernetes (root)
	@.ci/test testbed

testbed: ## Start a Kubernetes for on-testbed and keep it running (root)
	@.ci/test up

on-testbed: ## Run the tests whose name contains TEST on the Kubernetes of make testbed
	@.ci/test one "$(TEST)"

testbed-down: ## Stop the Kubernetes of make testbed
	@.ci/test down

simulate: ## Tell what the operator does in one simulated schedule, SEED=n
	@SIM_SEED="$(or $(SEED),1)" cargo test --quiet --locked -p etcd-operator-core --test simulation -- --nocapture no_schedule

chaos: ## Random faults on three clusters for MINUTES minutes (10); SEED=n repeats the choices of a run
	@MINUTES="$(MINUTES)" SEED="$(SEED)" .ci/chaos

lint: ## Format, clippy and, where installed, cargo-deny
	@.ci/test lint

docs: crds ## Write the generated pages, manifests and stories
	UPDATE_DOCS=1 cargo test --quiet --locked --test docs --test texts
	UPDATE_DOCS=1 cargo test --quiet --locked -p etcd-operator-core --test simulation the_stories

crds: ## Write deploy/crds and deploy/examples from the Rust types, and the chart's copies
	cargo run --quiet --locked --bin crdgen -- deploy/crds
	.ci/chart-files

image: ## Build the operator's image as an archive, without a container engine. ARCH=arm64 for that processor
	@.ci/image

plugin: ## Build kubectl-etcd for this machine, with its krew manifest
	@.ci/plugin

bench: ## Measure the decisions (criterion; results in target/criterion)
	cargo bench --locked --bench decisions

bench-bringup: ## Measure bring-ups on a testbed of its own: time, requests, CPU, memory (root, 20 min)
	@.ci/bench bringup

bench-life: ## Measure growing, shrinking and ten minutes at rest, likewise (root, 30 min)
	@.ci/bench life

bench-data: ## Measure snapshots, a restore and a defragmentation of 8 GiB, or GIB=n (root, disk for three copies)
	@GIB="$(GIB)" .ci/bench data

bench-fleet: ## Measure a fleet of CLUSTERS (1000) on simulated members, or OPERATOR=path on the same (root, 70 min)
	@CLUSTERS="$(CLUSTERS)" OPERATOR="$(OPERATOR)" .ci/bench fleet
