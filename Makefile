# The daily verbs. Thin: what needs logic is in build/ (getting ready to compile) and in `cargo xtask`.

SHELL := /bin/bash
.DEFAULT_GOAL := help
.PHONY: help run test long build harness package verify fix profile peers peers-kubernetes bench run3 sim fuzz jepsen conformance clean

ready := build/ready.sh
SEED ?=
TARGET ?=
ROUNDS ?= 30
PART ?=
ROW ?=
ARGS ?=

help: ## say what there is
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):[^#]*## /  make \1\t/' | expand -t 26

run: ## build the binary and start `engram dev`
	@$(ready) build/binary.sh
	@exec bin/engram dev $(ARGS)

test: ## the source and every test, with a sample of what is long
	@$(ready) build/mirror.sh cargo xtask test

long: ## hours: all of what is long; PART="simulation drills" for the parts with these words
	@$(ready) build/mirror.sh cargo xtask long $(PART)

build: ## leave the binary at bin/engram: compiled quickly, for this machine's own use
	@$(ready) build/binary.sh

harness: ## leave the program that checks any etcd v3 cluster at bin/engram-harness
	@. build/env.sh && build/binary.sh --harness

package: ## the optimised binary as tar archive, .deb and OCI image, in dist/
	@ENGRAM_BIN= $(ready) build/package.sh

profile: ## record what the optimised binary is compiled by: after a change of Rust's version, before a release
	@build/peers.sh etcd && build/peers.sh kubernetes
	@$(ready) build/profile.sh

verify: ## formatting, lints, docs, licences, tidy and `cargo test`; writes nothing
	@$(ready) build/mirror.sh cargo xtask verify

fix: ## formatting and the lints that can mend themselves; generated documents
	@$(ready) cargo xtask fix

peers: ## the real etcd, etcdctl and etcdutl, in the cache
	@build/peers.sh etcd

peers-kubernetes: ## the real Kubernetes programs, in the cache
	@build/peers.sh kubernetes

bench: ## the optimised binary beside the real etcd and kube-apiserver; ROW="put 64" for rows with these words
	@build/peers.sh etcd
	@$(if $(ROW),,build/peers.sh kubernetes)
	@$(ready) cargo xtask bench $(if $(ROW),--row "$(ROW)")

run3: build ## a quorum of three members on this machine
	@exec bin/engram dev --nodes 3 $(ARGS)

sim: ## a simulated cluster; SEED=n for one seed
	@$(ready) cargo xtask sim $(SEED)

fuzz: ## libFuzzer on what reads bytes from outside; TARGET=requests|bbolt|wal|log|gateway, SECONDS=n for each
	@build/fuzz.sh "$(TARGET)" "$(or $(SECONDS),60)"

jepsen: peers build ## kill -9, pause and restart real members under load; ROUNDS=n
	@$(ready) cargo xtask jepsen $(ROUNDS)

conformance: peers peers-kubernetes build ## Kubernetes' conformance tests on a real node, as root; ARGS="--focus Job --resume"
	@jepsen-like-tests/conformance/run.sh $(ARGS)

clean: ## remove build output (not the cache)
	@rm -rf bin dist target engram-dev
