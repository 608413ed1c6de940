# `make help` lists what there is. CI runs .ci/run, which calls these targets.
# The options are not in .SHELLFLAGS, which macOS's make 3.81 ignores: there a failure before a pipe would pass.
SHELL := /bin/bash -euo pipefail
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
LDFLAGS := -s -w -X main.version=$(VERSION)
# With this tag Arrow takes the standard library's JSON. Its own, which Skein never calls, is an eighth of all that
# a first build compiles.
# With grpcnotrace gRPC leaves out its debug pages. They use text/template, with which the linker keeps every exported method.
TAGS := tinygo,grpcnotrace
GOLANGCI := .cache/bin/golangci-lint
ORACLE := .cache/oracle/bin/python

# The program needs no C compiler; CGO is asked for by name where the race
# detector does.
export CGO_ENABLED := 0

# Packages with goroutines of their own, for the race detector, which makes code
# ten times slower. Kernels are left out: they are assembly, it cannot see into
# them. Skipped is long arithmetic on one goroutine; of the tokenizer, the one
# test that shares a tokenizer runs.
RACE := ./allreduce ./worker/agent ./checkpoint/... ./coordinator ./coordinator/raftlog ./data ./device/opaque ./internal/console \
  ./internal/gossip ./internal/monitor ./internal/vfs ./proto/leader ./client ./fleet ./serve/... ./eval/engine
RACE_SKIP := TestOpaqueConforms/(Operations|Invariance)|TestOpaqueGivesTheBitsOfTheGenericPath|TestTheDemosPacksAreThoseOfPython|KilledAtAnyMoment|WhereverTheOldOneWasKilled|TestEveryDamagedByte|TestAZombieHarmsNothing|ByTheDefinition|OfTheDefinition|TestFramesAllocateNothing

# All tests are compiled alike, and as make build does it, so that nothing is compiled twice. Many wait
# for others, so two more run at once than there are processors. Vet is a target of its own. No time limit is
# meant to be reached: one that is reached ends a test that hangs.
SIDE_BY_SIDE := $(shell echo $$(($$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 2)))
TEST := scripts/test.sh -tags invariants,$(TAGS) -vet=off -p $(SIDE_BY_SIDE) -parallel $(SIDE_BY_SIDE)

# The GPU's tests, which need g++ for the emulated driver and are skipped without.
TEST_GPU := scripts/test.sh -tags invariants,$(TAGS),cuda -vet=off

RESULTS := { grep --line-buffered -Fv '[no test files]' || true; }

# These wait longest, for processes and timeouts. They begin first, beside the compiling of the rest.
FIRST := ./cmd/skein ./worker/... ./coordinator/... ./allreduce

# The operator is another program, on Kubernetes' client libraries, which take as long to compile as all of skein.
OPERATOR := cmd/skein-operator k8s/api k8s/apitest k8s/crd k8s/e2e k8s/helm k8s/operator k8s/policy
NOT_OPERATOR := $$(go list -find ./... | grep -Ev $(foreach folder,$(OPERATOR),-e '/$(folder)(/|$$)'))

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## bin/skein, one static binary
	@$(if $(VERBOSE),:,echo "building bin/skein; the first time takes some minutes")
	@GOGC=400 go build $(VERBOSE) $(SHIPPED) -tags $(TAGS) -ldflags '$(LDFLAGS)' -o bin/skein ./cmd/skein
	@echo "bin/skein $(VERSION)"

.PHONY: gpu-build
gpu-build: ## bin/skein-gpu, the same program for NVIDIA GPUs; it needs glibc
	@$(if $(VERBOSE),:,echo "building bin/skein-gpu; the first time takes some minutes")
	@go build $(VERBOSE) $(SHIPPED) -tags $(TAGS),cuda -ldflags '$(LDFLAGS)' -o bin/skein-gpu ./cmd/skein
	@echo "bin/skein-gpu $(VERSION)"

.PHONY: gpu-archive
gpu-archive: ## bin/gpu.tgz, whose check and speed try a GPU on a machine without Go and without a network
	@TAGS=$(TAGS) scripts/gpu.sh build

.PHONY: gpu
gpu: gpu-archive ## that archive on this machine's GPU: conformance, then speed beside PyTorch; TRY=1 on the emulated driver
	@scripts/gpu.sh check $(if $(TRY),--emulated)
	@scripts/gpu.sh speed $(if $(TRY),--emulated)

.PHONY: kernels
kernels: ## compile the GPU kernels with NVIDIA's compiler, which is fetched once; CHECK=1 fails if the committed ones differ
	@scripts/kernels.sh $(if $(CHECK),check)

.PHONY: kernels-test
kernels-test: ## the PTX of every GPU kernel in an interpreter against numpy, then its instructions and bytes; ONLY=pattern selects checks, ONLY=costs the counts
	@scripts/kernels.sh test '$(ONLY)'

.PHONY: operator
operator: ## bin/skein-operator, which runs Skein in Kubernetes; one static binary
	@echo "building bin/skein-operator; the first time takes some minutes"
	@go build $(SHIPPED) -ldflags '$(LDFLAGS)' -o bin/skein-operator ./cmd/skein-operator
	@echo "bin/skein-operator $(VERSION)"

IMAGES ?= localhost
ARCHIVES ?= bin
TAG ?= $(VERSION)
.PHONY: image
image: SHIPPED := -trimpath
image: build operator ## bin/skein.tar and bin/skein-operator.tar: OCI archives of images IMAGES/…:TAG, made without Docker
	@mkdir -p $(ARCHIVES); for program in skein skein-operator; do \
	  go run ./scripts/image --name $(IMAGES)/$$program:$(TAG) --binary bin/$$program --out $(ARCHIVES)/$$program.tar; \
	  echo "$(ARCHIVES)/$$program.tar $(IMAGES)/$$program:$(TAG)"; done

.PHONY: gpu-image
gpu-image: SHIPPED := -trimpath
gpu-image: gpu-build ## bin/skein-gpu.tar, an image for machines with NVIDIA GPUs, with this machine's glibc
	@mkdir -p $(ARCHIVES); go run ./scripts/image --libraries --name $(IMAGES)/skein-gpu:$(TAG) --binary bin/skein-gpu --out $(ARCHIVES)/skein-gpu.tar
	@echo "$(ARCHIVES)/skein-gpu.tar $(IMAGES)/skein-gpu:$(TAG)"

NFPM := .cache/bin/nfpm
ARCHS ?= amd64 arm64
PACKAGES ?= bin/packages
.PHONY: package
package: $(NFPM) ## .deb, .rpm, .tar.gz and images for ARCHS='amd64 arm64' into PACKAGES=bin/packages; one commit gives the same bytes
	@scripts/package.sh $(PACKAGES) $(ARCHS)

SYSTEMS ?= linux/amd64 linux/arm64 darwin/arm64 darwin/amd64
.PHONY: release
release: ## packages, images, chart, SBOMs and checksums of the tagged commit into bin/release/VERSION; TRIAL=1: without a tag
	@scripts/release.sh --check
	@$(MAKE) -s $(NFPM)
	@scripts/release.sh bin/release $(SYSTEMS)

.PHONY: package-test
package-test: $(NFPM) ## packages for this processor, each installed into an empty root, where its program trains
	@rm -rf .cache/packages; scripts/package.sh .cache/packages "$$(go env GOHOSTARCH)"
	@SKEIN_PACKAGES=$(CURDIR)/.cache/packages go test -v -count=1 -timeout 20m ./scripts/package | grep -Ev '^ *(=== |PASS|ok )'

$(NFPM): tools/nfpm/go.mod tools/nfpm/go.sum
	@echo "building nfpm, once"
	@mkdir -p $(@D)
	@cd tools/nfpm && go build -trimpath -o $(CURDIR)/$@ github.com/goreleaser/nfpm/v2/cmd/nfpm

.PHONY: kube
kube: ## a real API server of Kubernetes into .cache/kube, once, for the tests of k8s/ (some eight minutes)
	@scripts/kube.sh

.PHONY: helm
helm: ## helm into .cache/bin, once, for the tests of k8s/helm and docs/KUBERNETES.md (two minutes)
	@echo "building helm, once: some two minutes"
	@cd tools/helm && go build -trimpath -o ../../.cache/bin/helm helm.sh/helm/v3/cmd/helm

.PHONY: kube-nodes
kube-nodes: ## kubelet, containerd, scheduler, controllers and DNS into .cache/kube, once, for make e2e (some ten minutes more)
	@scripts/kube.sh nodes

NODES ?= 200
.PHONY: kube-scale
kube-scale: ## NODES=200 nodes with nothing behind them and NODES/4 queued jobs of four workers, under Kubernetes' own scheduler
	@SKEIN_NODES=$(NODES) go test -v -tags invariants -count=1 -run TestTheSchedulerPlacesGangsWholeOrNotAtAll ./k8s/apitest \
	  | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

STEPS ?= 1000000
STORE ?=
.PHONY: e2e
e2e: ## Skein on three real nodes of Kubernetes on this machine, as root: installed, scaled, crashed, drained, rolled, deleted; STEPS=0 for a short form; STORE=s3: jobs in a bucket, without a shared folder
	@lacks=$$(k8s/e2e/nodes.sh lacks "$$(scripts/kube.sh nodes --where)"); \
	  if [ -n "$$lacks" ]; then echo "e2e SKIPPED: $$lacks"; exit; fi; \
	  $(MAKE) image ARCHIVES=.cache/kube/images; \
	  go run ./scripts/image --name $(IMAGES)/skein:$(TAG)-next --binary bin/skein --out .cache/kube/images/skein-next.tar; \
	  trap 'k8s/e2e/nodes.sh down .cache/kube/e2e/state >.cache/kube/e2e/down.log' EXIT; mkdir -p .cache/kube/e2e; \
	  python=$(if $(STORE),$$(scripts/stores.sh python $(STORE))); SKEIN_E2E_STORE=$$python SKEIN_E2E=$(IMAGES)/skein:$(TAG) SKEIN_E2E_STEPS=$(STEPS) go test -v -count=1 -timeout 60m ./k8s/e2e \
	  | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

.PHONY: test
test: ## the tests of skein in their short form, with invariants checked; `make times` says where the time went
	@echo "testing skein; the first time, Go fetches its libraries and compiles for some minutes"
	@mkdir -p .cache
	@rest=$(NOT_OPERATOR); $(TEST) -short -timeout 60m -debug-actiongraph=.cache/times.json $(FIRST) $$rest | $(RESULTS)
	@echo "testing the build for GPUs on the emulated driver"
	@$(TEST_GPU) -short -timeout 60m ./device/cuda/... | $(RESULTS)
	@$(TEST_GPU) -short -timeout 60m -run GPU ./model ./worker/trainer ./cmd/skein
	@echo "test ok"

.PHONY: operator-test
operator-test: ## the tests of the Kubernetes operator, its definitions and its chart
	@$(TEST) -short -timeout 60m $(OPERATOR:%=./%/...) | $(RESULTS)

.PHONY: times
times: ## where the time of the last make test went, by package
	@go run ./scripts/times .cache/times.json

.PHONY: test-all
test-all: vet test operator-test long race ## vet, all tests in both forms, and the race detector where there is a C compiler

.PHONY: vet
vet: ## gofmt and go vet
	@unformatted=$$(git ls-files -co --exclude-standard '*.go' | xargs -r gofmt -l); \
	  if [ -n "$$unformatted" ]; then echo "not formatted; run gofmt -w on:"; echo "$$unformatted"; exit 1; fi
	@VET="$$(go env GOTOOLDIR)/vet" go vet -vettool=scripts/vet.sh -tags invariants,$(TAGS) ./...

.PHONY: race
race: ## the packages with goroutines under the race detector, where there is a C compiler
	@if command -v cc >/dev/null; then \
	  set -x; CGO_ENABLED=1 $(TEST) -timeout 60m -race -short -skip '$(RACE_SKIP)' $(RACE); \
	  CGO_ENABLED=1 $(TEST) -race -short -run 'Goroutines' ./tokenizer; \
	else echo "race detector skipped: no C compiler (cc) here"; fi

.PHONY: long
long: ## the full form of the tests that make test shortens or leaves out
	scripts/gpu.sh emulated $(TEST_GPU) -timeout 90m ./device/cuda/...
	scripts/gpu.sh emulated $(TEST_GPU) -run OnTheGPU ./model
	$(TEST) -timeout 90m $$(git grep -lE 'testing\.Short\(\)|internal/short"' -- '*_test.go' | xargs -n1 dirname | sort -u | sed 's|^|./|')
	$(TEST_GPU) -timeout 90m -run GPU ./model ./worker/trainer ./cmd/skein

.PHONY: mutants
mutants: ## each barrier of the GPU kernels taken away in turn; a test has to miss it (some ten minutes)
	@SKEIN_MUTANTS=all $(TEST_GPU) -v -count=1 -timeout 60m -run TestEveryBarrierIsMissed ./device/cuda | grep --line-buffered -Ev '^ *(=== |PASS|ok )'

.PHONY: fetch
fetch: ## models, vocabularies and texts of others into .cache/testdata, pinned by version and hash
	@scripts/fetch.sh all

COMPAT ?=
.PHONY: compat
compat: build ## an older release's jobs, clusters, data, command lines and calls under today's program (COMPAT=short: without clusters)
	@scripts/compat.sh $(COMPAT)

.PHONY: store-test
store-test: ## the suite of object stores, and training with kills, on servers of others for S3, Google's and Azure's storage
	@TAGS=$(TAGS) scripts/stores.sh

.PHONY: demo
demo: ## fine-tune SmolLM2-135M-Instruct on a cluster of seven processes and show it before and after
	@scripts/demo.sh

.PHONY: demo-check
demo-check: build ## train the job of the last demo in one process; the weights must be the same
	@scripts/demo.sh check

.PHONY: oracle
oracle: ## PyTorch and Hugging Face in .cache/oracle, for parity, bench and new golden numbers
	@scripts/oracle.sh

.PHONY: parity
parity: build oracle fetch ## live against PyTorch: SmolLM2's held-out loss, the demo's recipe
	@scripts/parity.sh

.PHONY: loaders
loaders: build fetch ## vLLM and llama.cpp themselves answer through adapters of every kind, or refuse them, as the user is told; 5 GB, once
	@scripts/loaders.sh

.PHONY: clients
clients: build ## unmodified clients against skein serve: OpenAI's for Python and Node, Anthropic's, LangChain, the AI SDK, litellm, lm-eval; CHECKS=names selects
	@scripts/clients.sh $(CHECKS)

CHURN ?= 2m
.PHONY: churn
churn: ## 300 clients of skein serve for CHURN=2m, while adapters and a model are loaded, replaced and unloaded
	@go test -v -tags invariants,$(TAGS) -vet=off -count=1 -timeout 24h -run ThreeHundredClients ./serve -churn $(CHURN) -churn-pause 2s | grep -Ev '^(=== |PASS|ok )'

.PHONY: page-test
page-test: ## the page: types of its scripts, and clicks in a real browser (chromium) beside a cluster whose leader is killed; SHOTS=DIR keeps pictures
	@scripts/page-test.sh '$(SHOTS)'

.PHONY: kills
kills: ## fifty kill -9 at random moments of a job; every run must end on the undisturbed hash
	SKEIN_KILLS=$${SKEIN_KILLS:-50} go test -tags invariants -count=1 -timeout 60m -run TestAKilledJob -v ./cmd/skein

KILLS ?= 20
FAULTS ?= 200
.PHONY: chaos
chaos: ## KILLS=20 times kill -9 of a whole cluster, then FAULTS=200 of every kind on single processes, links and the store; SEED=n repeats a run; STORE=s3: all files in a bucket
	@python=$(if $(STORE),$$(scripts/stores.sh python $(STORE))); SKEIN_CHAOS_STORE=$$python SKEIN_CHAOS=$(KILLS) SKEIN_FAULTS=$(FAULTS) SKEIN_CHAOS_SEED=$(SEED) go test -v -tags invariants,$(TAGS) -vet=off -count=1 -timeout 120m \
	  -run 'TestEveryProcessIsKilled|TestFaultsOfEveryKind' ./cmd/skein | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

MINUTES ?= 30
.PHONY: soak
soak: ## MINUTES=30 of undisturbed training with every core busy: no new generation, no election
	@SKEIN_SOAK=$(MINUTES) go test -v -tags invariants -count=1 -timeout 24h -run TestNobodyIsAccusedWhileEveryCoreIsBusy ./cmd/skein \
	  | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

.PHONY: linear
linear: ## N=50 kills and partitions of coordinators under clients; one order must explain all answers. SEED=n repeats the draw
	@SKEIN_LINEAR="$${N:-50}" SKEIN_LINEAR_SEED=$(SEED) go test -v -tags invariants -count=1 -timeout 60m -run 'Linearizable' ./coordinator/linear

.PHONY: sim
sim: ## SEED=n plays one schedule of the simulated cluster with its trace; without, N (a million) from FROM (1) on; SERVICES=1: each with a service
	@if [ -n "$(SEED)" ]; then SEED=$(SEED) go test -tags invariants -count=1 -run TestEverySchedule -v ./sim; \
	else SKEIN_SIM="$${N:-1000000} $${FROM:-1}" go test -tags invariants -count=1 -timeout 24h -run TestEverySchedule -v ./sim; fi

BENCH ?=
.PHONY: bench
bench: build oracle fetch ## compare with PyTorch in the same run; BENCH=prefix selects
	@scripts/bench.sh '$(BENCH)'

.PHONY: bench-quick
bench-quick: build ## our side of the benchmarks alone, on little data, to see that it runs
	@scripts/bench.sh --quick
	@go run ./cmd/scalebench -workers 32 -steady 200ms

WEIGHTS ?= q8
PATHS ?= auto
LLAMA := .cache/llama/bin/python
.PHONY: bench-answers
bench-answers: build fetch ## answers beside llama.cpp at temperatures 0 and 1; WEIGHTS=q4 or bf16, PATHS=auto,avx2 for several kernels
	@test -x $(LLAMA) || { python3 -m venv $(dir $(LLAMA)).. && $(LLAMA) -m pip install -q --only-binary=:all: xllamacpp==2026.10.11549; }
	@$(LLAMA) scripts/oracle/answers_bench.py bin/skein .cache/testdata/smollm2/*.gguf --weights $(WEIGHTS) --paths $(PATHS) 2>.cache/llama/log

.PHONY: bench-recovery
bench-recovery: oracle ## goodput with a worker killed each minute, beside torchrun; MINUTES=10 a line, STEPS="1 11" seconds, OURS=only
	@scripts/bench-recovery.sh

STRIKES ?= 10
.PHONY: bench-reaction
bench-reaction: ## how soon a fault is noticed and the next step is taken, a new leader answers, the workers change: STRIKES=10 of each, as root
	@SKEIN_REACTION=$(STRIKES) go test -v -count=1 -timeout 60m -run 'TestBenchReaction$$' ./cmd/skein | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

CHECKPOINTS ?= 10
.PHONY: bench-bucket
bench-bucket: ## how long training stands still while CHECKPOINTS=10 of 150 MB go out to a bucket, 50 ms and 100 MB/s away (two minutes)
	@SKEIN_BUCKET_BENCH=$(CHECKPOINTS) go test -v -tags $(TAGS) -count=1 -timeout 30m -run 'TestBenchBucket$$' ./cmd/skein | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

.PHONY: bench-forecast
bench-forecast: ## a step on 2 to 64 worker processes beside what worker/forecast says of it, as root in networks of their own; 5 minutes
	@SKEIN_FORECAST="2 4 8 16 32 64" go test -v -tags $(TAGS) -count=1 -timeout 15m -run 'TestBenchForecast$$' ./cmd/skein | grep --line-buffered -Ev '^(=== |--- PASS|PASS|ok )'

WORKERS ?= 1000
.PHONY: bench-scale
bench-scale: build ## WORKERS=1000 workers of fake jobs against three coordinators; docs/SCALE.md says what that shows
	@echo "building scalebench"
	@go build -o .cache/bin/scalebench ./cmd/scalebench
	@.cache/bin/scalebench -workers $(WORKERS)

CROSS ?=
.PHONY: cross
cross: ## other machines: macOS builds; the hashes with GOAMD64=v3 and, under QEMU, as arm64; its tests (CROSS=short: not)
	@scripts/cross.sh $(CROSS)

INPUTS ?= 20000x
.PHONY: fuzz-smoke
fuzz-smoke: ## every fuzz target on so many INPUTS (20000x)
	@scripts/fuzz.sh $(INPUTS)

.PHONY: lint
lint: $(GOLANGCI) ## golangci-lint, pinned in tools/go.mod
	@$(GOLANGCI) run ./...
	@$(GOLANGCI) run --build-tags invariants,$(TAGS),cuda ./device/cuda/... ./cmd/skein

$(GOLANGCI): tools/go.mod tools/go.sum
	@echo "building golangci-lint, once"
	@mkdir -p $(@D)
	@cd tools && go build -o ../$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: generate
generate: ## everything that a program writes: kernels (needs gcc and binutils), the job file's reference, Kubernetes' definitions
	go generate ./...
	$(TEST) ./jobspec -run Reference -rewrite >/dev/null
	$(TEST) ./k8s/crd -run Generated -rewrite >/dev/null
	$(TEST) ./k8s/helm -run Generated -rewrite >/dev/null

.PHONY: check-generated
check-generated: generate ## generate, then a clean tree
	@if [ -n "$$(git status --porcelain)" ]; then echo "make generate changed the tree:"; git status --short; exit 1; fi

.PHONY: clean
clean: ## remove what make build and make demo made; fetched files stay
	rm -rf bin demo-out
