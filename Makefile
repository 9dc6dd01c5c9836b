# Common commands. Every change must pass `make verify`.

.PHONY: run verify verify-all test fix book manifests origins-measure liveness-measure frameworks-measure compare bench fuzz sim chaos release audit

run: ## start three nodes on this machine
	cargo run -- dev

verify: ## all checks that a change must pass
	.ci/run

SUITES ?= all
verify-all: ## all tiers, or only some tiers and suites: SUITES="deep upgrade"
	.ci/run $(SUITES)

test: ## the tests that only need Rust
	cargo test

fix: ## format the code and apply the fixes of clippy and ruff
	cargo fmt
	cargo clippy --all-targets --fix --allow-dirty --allow-staged
	cargo clippy --test slow --fix --allow-dirty --allow-staged
	tests/system/run ruff check --fix-only tests/system
	tests/system/run ruff format tests/system

book: ## build the documentation into target/book, and check its links and its search
	.ci/book

manifests: ## generate deploy/kubernetes.yaml from the Helm chart
	tests/system/run pytest tests/system/deploy -k manifests_are_current --write-manifests

origins-measure: ## measure a migration and a link; BASELINE names the binary of an older release
	cargo build --release --features load
	tests/system/run pytest tests/system/origins/measure.py --log-cli-level=INFO $(if $(BASELINE),--baseline=$(BASELINE))

liveness-measure: ## measure how soon frozen providers stop getting calls, with and without suspicion
	cargo build --release --features load
	tests/system/run pytest tests/system/liveness/test_table.py

frameworks-measure: ## count the failed calls of frameworks when a provider freezes, with and without suspicion
	cargo build --release
	tests/system/run pytest tests/system/frameworks/measure.py --log-cli-level=INFO

ROSTER ?= target/release/roster
GROWTH ?= $(if $(filter --only% --install --help,$(ARGS)),,$(wildcard tests/system/compare/growth.py))
compare: ## measure this server beside r-nacos and etcd, then its growth; ARGS=--help lists the options
	$(if $(filter file,$(origin ROSTER)),cargo build --release --features load)
	PYTHONPATH=tests/system python3 -m compare --roster $(ROSTER) $(ARGS)
	$(if $(GROWTH),python3 $(GROWTH) --roster $(ROSTER))

bench: ## compare this server with minimal servers
	cargo bench --features load --bench floor

FUZZ_SECONDS ?= 60
fuzz: ## fuzz each target for FUZZ_SECONDS; needs cargo-fuzz
	cd fuzz && cargo run --example seeds && for target in $$(cargo fuzz list); do \
		RUSTC_BOOTSTRAP=1 cargo fuzz run --sanitizer none --codegen-units 16 $$target -- -max_total_time=$(FUZZ_SECONDS) || exit; done

SEEDS ?= 1000
FROM ?= 1
sim: ## simulate a cluster with faults: SEEDS runs, starting with seed FROM
	SEEDS=$(SEEDS) FROM=$(FROM) cargo test --release -p roster-sim many -- --exact --ignored --nocapture

DURATION ?= 1h
SEED ?= 1
chaos: ## test a real cluster with all faults
	cargo run --release -- chaos --faults all --duration $(DURATION) --seed $(SEED)

release: ## build archives, debs, rpms and SBOMs for x86-64 and arm64, and the chart, into target/dist
	deploy/package/release

audit: ## check the dependencies for advisories and licenses
	command -v cargo-deny || cargo install --locked cargo-deny@0.19.0
	cargo deny --locked check
