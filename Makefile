# The verbs of this repository. .ci/run, .ci/shard and .ci/soak call the same ones; docs/testing.md
# explains the tiers.
# Nothing is installed outside of this directory and the caches of go and npm.

SHELL := /usr/bin/env bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

GO ?= go

# STEPS makes each of the verbs after it, also after a failure, and prints one summary. It gives
# each step a directory REPORTS for the reports of its tests.
STEPS := $(GO) run ./test/internal/steps '$(MAKE) --no-print-directory'

GOTEST := .ci/gotest

# $(call npmtest,REPORT) is `npm run` for a script that starts Node's test runner.
npmtest = LEDGERD_BIN=$(CURDIR)/bin/ledgerd REPORTERS='--test-reporter=spec $(if $(REPORTS),--test-reporter-destination=stdout \
	--test-reporter=$(CURDIR)/test/internal/steps/reporter.mjs --test-reporter-destination=$(REPORTS)/$1.xml)' npm run

# The packages that take longest start first.
LONGEST := ./cmd/ledgerd ./ledger ./node ./consensus/comet ./consensus/raft
UNIT_PACKAGES = $(LONGEST) $(filter-out ledgerd/test/%,$(shell $(GO) list -e ./...))

# The packages with goroutines. The tests of cmd/ledgerd start their own binary as the node. Each
# package costs some seconds of linking, so those without goroutines are left out.
SEQUENTIAL := consensus config devkeys home recovery request specs sim batch chaindb genesis protocol apidoc chain dialect jute
RACE_PACKAGES = $(LONGEST) $(filter-out $(addprefix %/,$(SEQUENTIAL)),$(shell $(GO) list -e ./cmd/... ./node/... ./consensus/... ./ledger/... ./rpc/... ./apps/...))

# The race detector makes signatures and TLS handshakes up to 40 times slower, because it watches each word of
# their arithmetic. So it leaves out the packages that only compute with field elements, and still watches their callers.
ARITHMETIC := $(addprefix crypto/internal/fips140/,bigmod edwards25519/field mlkem nistec/fiat) github.com/oasisprotocol/curve25519-voi/internal/field
RACE := -race $(patsubst %,-gcflags=%=-race=false,$(ARITHMETIC))

GO_FILES = find . \( -name node_modules -o -name .git \) -prune -o -name '*.go' -print0

LINT := GOGC=400 $(GO) tool -modfile=.ci/tools/golangci-lint.mod golangci-lint
VULN := $(GO) tool -modfile=.ci/tools/govulncheck.mod govulncheck
REFERENCE := $(GO) test -count=1 ./cmd/ledgerd -run '^TestReference$$' -reference
NPM_CI := npm ci --ignore-scripts --prefer-offline --no-fund --no-audit

.PHONY: help
help: ## list the verbs
	@grep -hE '^[a-z-]+:.*##' Makefile | sed -E 's/:.*## /\t/' | expand -t 18

.PHONY: build
build: ## bin/ledgerd; with cgo, because Go code recovers the senders of transactions three times slower
	CGO_ENABLED=1 $(GO) build -o bin/ledgerd ./cmd/ledgerd

.PHONY: release
release: ## bin/release: archives, Debian packages and images of the commit HEAD, for amd64 and arm64
	.ci/release

# A Debian system in a directory, in which test/release installs the package. Making it needs root.
bin/debian:
	rm -rf $@.new && mkdir -p bin
	mmdebstrap --quiet --variant=apt --include=systemd,sudo,adduser,postgresql bookworm $@.new
	mv $@.new $@

# Tests wait much of their time, so more packages run at once than there are cores. `make check` runs
# all of go vet, so its subset would only cost time here.
.PHONY: test
test: ## the short tests of all packages and a smoke test with three nodes; needs only Go and a C compiler
	@LEDGERD_SCALE= $(GO) test -short -vet=off -p $$(($$(getconf _NPROCESSORS_ONLN) + 2)) $(GOTESTFLAGS) ./test/smoke $(UNIT_PACKAGES)

# These wait much of their time, so they run side by side.
.PHONY: consumers
consumers:
	@$(MAKE) --no-print-directory --keep-going --jobs 3 outside clients explorer feed

.PHONY: unit
unit: ## the Go tests beside the code; those of members that lie are in a build of their own
	@status=0; \
	$(GOTEST) $(UNIT_PACKAGES) || status=1; \
	$(GOTEST) -tags byzantine -run '^TestByzantine' ./consensus/comet || status=1; \
	exit $$status

# Go's test cache does not notice a new version of an installed program, hence -count=1. The
# networks take longest and start first.
.PHONY: e2e
e2e: build etcd-programs kafka-programs postgres-programs client-programs ## the Go tests in test/: real processes, and the clients of etcd, Kafka, PostgreSQL and ZooKeeper
	LEDGERD_BIN=$(CURDIR)/bin/ledgerd GOTESTFLAGS="-count=1 $(GOTESTFLAGS)" $(GOTEST) ./test/testnet ./test/postgres ./test/sql $(filter-out %/architecture,$(shell $(GO) list -e ./test/...))

.PHONY: outside
outside: ## test/outside: another module's application and engine, and the refusals of other versions
	MODULE=test/outside $(GOTEST) -count=1 .

.PHONY: feed
feed: feed-client ## the TypeScript client of the feed
	@cd web/feed && $(call npmtest,feed) test

.PHONY: clients
clients: client-programs build feed-client test/clients/hardhat/node_modules/.ledgerd-installed $(if $(LEDGERD_SCALE),test/clients/hardhat2/node_modules/.ledgerd-installed geth) ## acceptance with ethers, viem, web3.js, Foundry, Hardhat and others
	@cd test/clients && $(if $(LEDGERD_SCALE),GETH=$(CURDIR)/bin/geth) $(call npmtest,clients) test

.PHONY: client-programs
client-programs: node-present test/clients/node_modules/.ledgerd-installed

test/clients/node_modules/.ledgerd-installed: test/clients/package-lock.json
	cd test/clients && $(NPM_CI) --omit=dev
	touch $@

test/clients/hardhat/node_modules/.ledgerd-installed: test/clients/hardhat/package-lock.json
	cd test/clients/hardhat && $(NPM_CI)
	touch $@

test/clients/hardhat2/node_modules/.ledgerd-installed: test/clients/hardhat2/package-lock.json
	cd test/clients/hardhat2 && $(NPM_CI)
	touch $@

.PHONY: feed-client
feed-client: node-present web/feed/node_modules/.ledgerd-installed ## compile web/feed
	cd web/feed && npm run build

web/feed/node_modules/.ledgerd-installed: web/feed/package-lock.json
	cd web/feed && $(NPM_CI)
	touch $@

# The browser's part of the node. web/dist is committed, so that go build does not need Node.
.PHONY: web
web: node-present web/explorer/node_modules/.ledgerd-installed ## build the explorer into web/dist
	cd web/explorer && npm run build

.PHONY: web-dev
web-dev: node-present web/explorer/node_modules/.ledgerd-installed ## serve the explorer's sources with reload, against the node at LEDGERD_URL (default http://127.0.0.1:8545)
	cd web/explorer && npm run dev

web/explorer/node_modules/.ledgerd-installed: web/explorer/package-lock.json
	cd web/explorer && $(NPM_CI)
	touch $@

.PHONY: explorer
explorer: node-present build web/explorer/node_modules/.ledgerd-installed ## the explorer in Chromium, against running nodes
	@cd web/explorer; status=0; \
	$(call npmtest,unit) test || status=1; \
	$(call npmtest,browser) browser || status=1; \
	exit $$status

.PHONY: screenshots
screenshots: node-present build web/explorer/node_modules/.ledgerd-installed ## draw docs/img anew, in Chromium
	cd web/explorer && LEDGERD_BIN=$(CURDIR)/bin/ledgerd node screenshots.mjs $(CURDIR)/docs/img

# The programs of etcd are built in a module of their own; the first build takes a few minutes.
.PHONY: etcd-programs
etcd-programs:
	cd test/etcd/programs && $(GO) build -o $(CURDIR)/bin/etcd/ tool
ifdef LEDGERD_SCALE
	cd test/etcd/programs && $(GO) test -c -o $(CURDIR)/bin/etcd/robustness ./robustness
	cd test/etcd/programs && $(GO) test -tags e2e -c -o $(CURDIR)/bin/etcd/common go.etcd.io/etcd/tests/v3/common
endif

# torchwood's witness. With a version, `go install` ignores our module, so its dependencies stay out of go.mod.
.PHONY: notary-programs
notary-programs: bin/notary/litewitness

bin/notary/litewitness:
	GOBIN=$(CURDIR)/$(@D) $(GO) install $(patsubst %,filippo.io/torchwood/cmd/%@v0.11.0,witnessctl litewitness)

# The libraries that test/postgres uses have a Go module and an npm package of their own.
.PHONY: postgres-programs
postgres-programs: node-present test/postgres/programs/node_modules/.ledgerd-installed $(if $(LEDGERD_SCALE),$(addprefix bin/postgres/,python/.ledgerd-installed rails suites))
	cd test/postgres/programs && $(GO) build -o $(CURDIR)/bin/postgres/ ./gorm ./goose

test/postgres/programs/node_modules/.ledgerd-installed: test/postgres/programs/package-lock.json
	cd test/postgres/programs && $(NPM_CI)
	touch $@

# The suites belong to one minor version of PostgreSQL, so an update of its package fetches them again.
bin/postgres/suites: $(wildcard /var/lib/dpkg/info/postgresql-[1-9][0-9].list)
bin/postgres/rails bin/postgres/suites: test/postgres/programs/fetch
	test/postgres/programs/fetch $(@F) $@

# The clients of Kafka, and the tests of franz-go, have a Go module and an npm package of their own.
.PHONY: kafka-programs
kafka-programs: node-present test/kafka/programs/node_modules/.ledgerd-installed $(if $(LEDGERD_SCALE),bin/kafka/python/.ledgerd-installed)
	cd test/kafka/programs && $(GO) build -o $(CURDIR)/bin/kafka/ ./kafka-go ./sarama
	cd test/kafka/programs && $(GO) test -c -vet=off -o $(CURDIR)/bin/kafka/kgo github.com/twmb/franz-go/pkg/kgo

test/kafka/programs/node_modules/.ledgerd-installed: test/kafka/programs/package-lock.json
	cd test/kafka/programs && $(NPM_CI)
	touch $@

# web3j from Maven Central, web3.py and Ape from PyPI, and Ponder with OpenZeppelin's contracts from npm.
.PHONY: enterprise-programs
enterprise-programs: node-present bin/web3j/.ledgerd-installed bin/python/.ledgerd-installed bin/ape/.ledgerd-installed test/enterprise/programs/chain/node_modules/.ledgerd-installed

test/enterprise/programs/chain/node_modules/.ledgerd-installed: test/enterprise/programs/chain/package-lock.json
	cd test/enterprise/programs/chain && $(NPM_CI)
	touch $@

.PHONY: debezium
debezium: bin/debezium/.ledgerd-installed

.PHONY: zookeeper-programs
zookeeper-programs: bin/zookeeper/.ledgerd-installed

# Apache Kafka: the broker, the Java client, the tools and MirrorMaker.
.PHONY: apache-kafka
apache-kafka: bin/kafka/libs/.ledgerd-installed bin/kafka/mirror/.ledgerd-installed

.PHONY: kafka-java-programs
kafka-java-programs: bin/kafka-streams/.ledgerd-installed bin/flink/.ledgerd-installed

bin/kafka-streams/.ledgerd-installed: test/kafkajava/programs/kafka-streams/pom.xml
bin/flink/.ledgerd-installed: test/kafkajava/programs/flink/pom.xml
bin/kafka/mirror/.ledgerd-installed: test/kafka/programs/mirror/pom.xml
bin/kafka/libs/.ledgerd-installed: test/kafka/programs/apache/pom.xml
bin/zookeeper/.ledgerd-installed: test/zookeeper/programs/pom.xml
bin/web3j/.ledgerd-installed: test/enterprise/programs/pom.xml
bin/debezium/.ledgerd-installed: test/postgres/programs/debezium/pom.xml
$(patsubst %,bin/%/.ledgerd-installed,kafka-streams flink kafka/mirror kafka/libs zookeeper web3j debezium):
	rm -rf $(@D)
	mvn -B -q -f $< org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory=$(CURDIR)/$(@D)
	touch $@

# Ape needs an older web3.py, so it has its own environment. .python-version names 3.14, because
# ckzg (for both) and pandas 2 (for Ape) have no wheels for Python 3.15 yet.
bin/python/.ledgerd-installed: test/enterprise/programs/requirements.txt
bin/ape/.ledgerd-installed: test/enterprise/programs/requirements-ape.txt
bin/postgres/python/.ledgerd-installed: test/postgres/programs/requirements.txt
bin/kafka/python/.ledgerd-installed: test/kafka/programs/requirements.txt
$(patsubst %,bin/%/.ledgerd-installed,python ape postgres/python kafka/python):
	python3 -m venv --clear $(@D)
	$(@D)/bin/pip install -q --no-deps -r $<
	touch $@

# An older go-ethereum in a module of its own, and an indexer.
.PHONY: move-programs
move-programs: node-present test/move/indexer/node_modules/.ledgerd-installed
	cd test/move/testdata/generator && $(GO) build -o $(CURDIR)/bin/clique-generator .

test/move/indexer/node_modules/.ledgerd-installed: test/move/indexer/package-lock.json
	cd test/move/indexer && $(NPM_CI)
	touch $@

# The parts of e2e for one application.
.PHONY: etcd
etcd: etcd-programs ## the key-value store, judged by etcd's own programs
	$(GOTEST) -count=1 ./test/etcd

.PHONY: kafka
kafka: kafka-programs ## the topics, judged by clients of Kafka and by random requests, and under faults
	$(GOTEST) -count=1 ./test/kafka

.PHONY: sql
sql: ## the SQL interface, judged by psql and other clients of PostgreSQL
	$(GOTEST) -count=1 ./test/sql

.PHONY: postgres
postgres: postgres-programs ## PostgreSQL on the log, judged by frameworks, pg_dump and pgbench, and under faults
	$(GOTEST) -count=1 ./test/postgres

.PHONY: atomic
atomic: client-programs ## commits across applications, from clients of PostgreSQL and in a bank under faults
	$(GOTEST) -count=1 ./test/atomic

.PHONY: zookeeper
zookeeper: zookeeper-programs ## the ZooKeeper interface, judged by programs for ZooKeeper; with LEDGERD_SCALE=shard also by random scripts
	$(GOTEST) -count=1 ./test/zookeeper

.PHONY: hosts
hosts: ## the drivers of the hosted engines, on real ZooKeeper and PostgreSQL; with LEDGERD_SCALE=shard also on SeaweedFS
	$(GOTEST) -count=1 ./test/hosts

# A copy of the module, with ledgerd where its tests start an etcd.
.PHONY: kubernetes
kubernetes: build ## the storage tests of the Kubernetes API server, with ledgerd in place of etcd
	@copy=$$(mktemp -d); trap 'rm -rf "$$copy"' EXIT; set -x; \
	cp -r --no-preserve=mode "$$($(GO) mod download -json k8s.io/apiserver@v0.37.4 | sed -n 's/^\t"Dir": "\(.*\)",$$/\1/p')/." "$$copy"; \
	cp test/etcd/testdata/kubernetes_server.go "$$copy/pkg/storage/etcd3/testserver/test_server.go"; \
	cd "$$copy" && LEDGERD_BIN=$(CURDIR)/bin/ledgerd $(GO) test -count=1 -timeout 20m ./pkg/storage/etcd3

.PHONY: check
check: ## format, vet, lint, imports and exports, the tier of each test, freshness of generated files
	@$(STEPS) fmt vet lint architecture tiers generated

.PHONY: tiers
tiers:
	$(GO) run ./test/internal/tiers check

.PHONY: architecture
architecture:
	$(GOTEST) -count=1 ./test/architecture

.PHONY: fmt
fmt:
	@echo 'gofmt -l (every Go file)'
	@files=$$($(GO_FILES) | xargs -0 gofmt -l); \
	if [ -n "$$files" ]; then echo "not formatted, run gofmt -w on:"; echo "$$files"; exit 1; fi

.PHONY: vet
vet:
	$(GO) vet ./...
	cd test/outside && $(GO) vet .

# A linter of its own module; the first run compiles it (about two minutes), later ones find it in
# the cache of go.
.PHONY: lint
lint:
	$(LINT) run ./...

# Generated files are committed, so that go build needs neither Node nor solc. Here they are made
# again and compared.
.PHONY: generated
generated: node-present contracts/node_modules/.ledgerd-installed web/explorer/node_modules/.ledgerd-installed
	$(GO) mod tidy -diff
	cd test/etcd/programs && $(GO) mod tidy -diff
	cd test/kafka/programs && $(GO) mod tidy -diff
	cd test/postgres/programs && $(GO) mod tidy -diff
	cd test/outside && $(GO) mod tidy -diff
	cd test/move/testdata/generator && $(GO) mod tidy -diff
	$(GO) run ./rpc/internal/apidoc -check
	$(REFERENCE)=check
	consensus/peer/peerpb/generate.sh --check
	cd contracts && npm run check
	cd web/explorer && npm run check

.PHONY: module
module: ## rename the Go module: NAME=host/path
	.ci/module '$(NAME)'

.PHONY: apidoc
apidoc: ## rpc/apidoc.json: what rpc.discover says of methods, from their comments
	$(GO) run ./rpc/internal/apidoc

.PHONY: reference
reference: ## docs/reference: the settings, the metrics and the commands, from the source
	$(REFERENCE)=write

.PHONY: contracts
contracts: node-present contracts/node_modules/.ledgerd-installed ## compile the Solidity, write artifacts and bindings
	cd contracts && npm run build

contracts/node_modules/.ledgerd-installed: contracts/package-lock.json
	cd contracts && $(NPM_CI)
	touch $@

# A race shows in a few rounds of a random test, so -short is enough; three shards run without it.
.PHONY: race
race: ## the packages with goroutines, and the node, under the race detector
	@$(GOTEST) $(RACE) -short $(RACE_PACKAGES)

# The next verbs are steps of .ci/shard and .ci/soak, which set SHARD and LEDGERD_SCALE.
.PHONY: shard-tests
shard-tests: build
	@LEDGERD_BIN=$(CURDIR)/bin/ledgerd $(GO) run ./test/internal/tiers tests $(SHARD)

# Tests use Debian's PostgreSQL. These repeat them with the newest version, from .ci/install --long.
# conda-forge lacks pg_repack and the sources of PostgreSQL's own suites.
NEWEST_POSTGRES = $(or $(LEDGERD_CONDA),$(CURDIR)/bin/conda)-postgresql/bin
ON_NEWEST_POSTGRES = LEDGERD_BIN=$(CURDIR)/bin/ledgerd POSTGRES_BIN=$(NEWEST_POSTGRES) PATH="$(NEWEST_POSTGRES):$$PATH"
.PHONY: postgres-newest replication-newest
postgres-newest: build postgres-programs client-programs
	@$(ON_NEWEST_POSTGRES) $(GOTEST) -skip '^TestReplication|^TestSuites|^TestAsPostgreSQL/pg_repack' ./apps/postgres/... ./test/postgres
replication-newest: build debezium
	@$(ON_NEWEST_POSTGRES) $(GOTEST) -run '^TestReplication' ./test/postgres

# These have the sizes of the gate, because single checks of CometBFT would take minutes at larger
# ones. The simulation runs one step at a time, and most tests in test/ start nodes without the detector.
.PHONY: race-log race-ledger race-apps
race-log:
	@status=0; export LEDGERD_SCALE=; \
	$(GOTEST) $(RACE) $(filter-out %/sim,$(shell $(GO) list ./consensus/... ./node/...)) ./test/engines || status=1; \
	$(GOTEST) $(RACE) -tags byzantine -run '^TestByzantine' ./consensus/comet || status=1; \
	exit $$status
race-ledger:
	@LEDGERD_SCALE= $(GOTEST) $(RACE) ./ledger/... ./rpc/... ./vm/... ./test/oracle ./test/streams
race-apps:
	@LEDGERD_SCALE= $(GOTEST) $(RACE) ./cmd/... ./apps/... ./testnet/... ./web/...

# A flaky test is a bug. The output of a failed package has the seed of its order.
.PHONY: repeat
repeat: ## make test 20 times in shuffled order, ten of them beside two busy loops
	@failed=0; loops=; trap 'kill $$loops 2>/dev/null || true' EXIT; \
	for round in {1..20}; do \
		if ((round == 11)); then for loop in 1 2; do while kill -0 $$$$; do :; done & loops+=" $$!"; done; fi; \
		echo "== round $$round, $$failed failed, after $$SECONDS s"; \
		$(MAKE) --no-print-directory test GOTESTFLAGS='-count=1 -shuffle=on' || failed=$$((failed + 1)); \
	done; \
	echo "$$failed of 20 rounds failed"; ((failed == 0))

.PHONY: repeat-gate
repeat-gate:
	@LEDGERD_SCALE= $(MAKE) --no-print-directory --keep-going unit e2e GOTESTFLAGS='-count=5 -shuffle=on'

# By default, Go shortens each new input for up to a minute, which would leave no time for the search.
.PHONY: fuzz
fuzz: ## every fuzz target for a minute
	@status=0; \
	for target in $$(git grep -oE '^func Fuzz\w*' -- '*_test.go' | sed 's/:func /:/'); do \
		$(GOTEST) -run '^$$' -fuzz "^$${target#*:}\$$" -fuzztime 1m -fuzzminimizetime 5x "./$$(dirname "$${target%:*}")" || status=1; \
	done; \
	exit $$status

# govulncheck ends with 3 when it found something. Any other failure that comes from not reaching
# its database is said and forgiven, since a build machine may have no network. A query
# finds that out before all packages are loaded.
.PHONY: vuln
vuln: ## known vulnerabilities in what we call
	@echo '$(VULN) ./...'; status=0; out=$$({ $(VULN) -mode=query -format=json golang.org/x/net@v0.1.0 >/dev/null && $(VULN) ./...; } 2>&1) || status=$$?; echo "$$out"; \
	if [ $$status -eq 0 ]; then exit 0; fi; \
	if [ $$status -ne 3 ] && grep -qE 'no such host|dial tcp|i/o timeout|connection refused|TLS handshake|proxyconnect' <<<"$$out"; then \
		echo 'known vulnerabilities: their database (GOVULNDB) cannot be reached' | tee $(if $(REPORTS),$(REPORTS)/vuln.note); exit 0; fi; \
	exit $$status

.PHONY: bench
bench: ## the Go benchmarks beside the code, in a form that benchstat reads
	$(GO) test -run '^$$' -bench . -benchmem -count $${COUNT:-6} -timeout 2h $(or $(PKG),$(UNIT_PACKAGES) ./test/access ./test/oracle)

.PHONY: bench-switch
bench-switch: ## the pause between two blocks in ten reconfigurations under load, and idle networks
	$(GO) test ./test/testnet -run '^$$' -bench . -benchtime 10x -timeout 1h

.PHONY: bench-latency
bench-latency: node-present build ## eth_sendRawTransactionSync on an idle node, against Anvil
	@[ -x test/clients/node_modules/.bin/anvil ] || { set -x; cd test/clients && $(NPM_CI); touch node_modules/.ledgerd-installed; }
	cd test/clients && LEDGERD_BIN=$(CURDIR)/bin/ledgerd npm run bench-latency

.PHONY: bench-fixtures
bench-fixtures: node-present build test/clients/node_modules/.ledgerd-installed test/clients/hardhat2/node_modules/.ledgerd-installed ## snapshots and many blocks of a development chain, against Anvil and Hardhat Network
	cd test/clients && LEDGERD_BIN=$(CURDIR)/bin/ledgerd npm run bench-fixtures

.PHONY: bench-indexer
bench-indexer: node-present build test/clients/node_modules/.ledgerd-installed test/clients/ponder/node_modules/.ledgerd-installed ## chain.index beside Ponder and a plain table, its delay under load, and kv.get (LEDGERD_EVENTS=1000000)
	cd test/clients && LEDGERD_BIN=$(CURDIR)/bin/ledgerd npm run bench-indexer

test/clients/ponder/node_modules/.ledgerd-installed: test/clients/ponder/package-lock.json
	cd test/clients/ponder && $(NPM_CI)
	touch $@

.PHONY: geth
geth:
	$(GO) build -modfile=.ci/tools/geth.mod -o bin/geth github.com/ethereum/go-ethereum/cmd/geth

.PHONY: nats
nats:
	cd test/kafka/programs && $(GO) build -o $(CURDIR)/bin/kafka/ ./load tool

.PHONY: bench-topics
bench-topics: nats apache-kafka ## the topics beside Apache Kafka and NATS JetStream: a part of bench-peers that writes no file
	$(GO) test ./test/peers -run '^$$' -bench 'Kafka|Topics' -benchtime 1x -timeout 1h

.PHONY: bench-atomic
bench-atomic: ## atomic commits beside their parts alone; writes its tables of docs/performance.md
	LEDGERD_REPORT=$(CURDIR)/docs/performance.md $(GO) test ./test/peers -run '^$$' -bench Atomic -benchtime 1x -timeout 30m

.PHONY: bench-notary
bench-notary: ## statements, the wait for a receipt, and transfers with and without the notary; writes its tables of docs/performance.md
	LEDGERD_REPORT=$(CURDIR)/docs/performance.md $(GO) test ./test/peers -run '^$$' -bench Notary -benchtime 1x -timeout 1h

.PHONY: bench-children
bench-children: ## commits of a private network with its parent, alone and from 16 clients; writes its tables of docs/performance.md
	LEDGERD_REPORT=$(CURDIR)/docs/performance.md $(GO) test ./test/peers -run '^$$' -bench Child -benchtime 1x -timeout 1h

.PHONY: bench-hour
bench-hour: ## an hour of 300 transfers a second on four members; writes its table of docs/performance.md
	LEDGERD_HOUR=1h LEDGERD_REPORT=$(CURDIR)/docs/performance.md $(GO) test ./test/peers -run '^$$' -bench Hour -benchtime 1x -timeout 90m

.PHONY: bench-import
bench-import: geth move-programs ## ledgerd import beside geth import, on the same Clique chains
	$(GO) test ./test/move -run '^$$' -bench Import -benchtime $${COUNT:-3}x -timeout 1h

.PHONY: bench-hosts
bench-hosts: ## the hosted engines beside Raft, which writes its table of docs/performance.md, and the pauses of moves through all engines
	LEDGERD_SCALE=full LEDGERD_REPORT=$(CURDIR)/docs/performance.md $(GO) test ./test/peers -run '^$$' -bench Hosts -benchtime 1x -timeout 1h
	LEDGERD_SCALE=full $(GO) test ./test/testnet -count=1 -v -run '^TestThroughAllEngines$$' -timeout 1h

.PHONY: bench-peers
bench-peers: geth etcd-programs nats apache-kafka test/clients/node_modules/.ledgerd-installed ## ledgerd beside geth --dev, Anvil, etcd, Kafka, NATS, PostgreSQL and ZooKeeper, as users see them; writes the tables of docs/performance.md (PEERS=Etcd: only one)
	@[ -x test/clients/node_modules/.bin/anvil ] || { set -x; cd test/clients && $(NPM_CI); }
	GETH=$(CURDIR)/bin/geth ANVIL=$$(ls $(CURDIR)/test/clients/node_modules/@foundry-rs/anvil-*/bin/anvil) LEDGERD_REPORT=$(CURDIR)/docs/performance.md \
		$(GO) test ./test/peers -run '^$$' -bench '$(or $(PEERS),.)' -skip '$(EXCEPT)' -benchtime 1x -timeout 3h

# The two halves of bench-peers, for .ci/soak. The second is whatever the first leaves, so a new benchmark cannot be forgotten.
LEDGER_PEERS := Peers|Networks|Curves|Members|Accounts|Overload|Scale|Idle|Versions|Period
.PHONY: bench-ledger bench-apps
bench-ledger:
	@$(MAKE) --no-print-directory bench-peers PEERS='$(LEDGER_PEERS)'
bench-apps:
	@$(MAKE) --no-print-directory bench-peers EXCEPT='$(LEDGER_PEERS)'

.PHONY: clean
clean: ## remove what was built and fetched
	rm -rf bin test/clients/node_modules test/clients/hardhat/node_modules test/clients/hardhat2/node_modules test/clients/ponder/node_modules test/kafka/programs/node_modules test/postgres/programs/node_modules test/move/indexer/node_modules test/enterprise/programs/chain/node_modules contracts/node_modules web/feed/node_modules web/feed/dist web/explorer/node_modules

.PHONY: node-present
node-present:
	@command -v node >/dev/null && command -v npm >/dev/null || { echo 'error: Node 26 or newer and npm are needed for the client acceptance and for the contracts; `make test` and `make build` do not need them' >&2; exit 1; }
	@node -e 'if (parseInt(process.versions.node) < 26) { console.error(`error: Node 26 or newer is needed, this is $${process.version}`); process.exit(1) }'
