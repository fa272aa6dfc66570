package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestEndurance runs a network that has come from 1.0.0 under the load of all applications and under random faults, twice on
// the same homes. A run has two hours in the soak, and consists of rounds. After each round, every member has every
// acknowledged write. The clients then delete most keys and znodes, because those take memory by design.
//
// The first member is only paused, so that its leaks add up. In the soak, its memory, goroutines and open files must end within
// 20 % of their values after the first half hour. Each value is the median of three rounds, because a snapshot or a copy raises
// the memory for some minutes.
//
// With LEDGERD_HOMES, the test makes one run in that directory, and keeps the homes for the next run.
func TestEndurance(t *testing.T) {
	testenv.Shard(t, "endurance")
	homes, runs := os.Getenv("LEDGERD_HOMES"), 1
	if homes == "" {
		homes, runs = postgres.TempDir(t), 2
	}
	dir := filepath.Join(homes, "net")
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) && !t.Run("upgrade", func(t *testing.T) { makeHomes(t, dir) }) {
		return
	}
	for i := 0; i < runs && !t.Failed(); i++ {
		t.Run("run", func(t *testing.T) {
			endure(resume(t, dir), testenv.Full(2, 24), testenv.Full(time.Minute, 5*time.Minute))
		})
	}
}

// progress is what the clients remember from one run to the next. It lies beside the homes.
type progress struct {
	Tokens []string
	Done   map[string]int // by writer
}

const progressFile = "progress.json"

func (l *load) save() {
	p := progress{l.tokens, map[string]int{}}
	for _, w := range l.writers {
		p.Done[w.name] = w.mu.done
	}
	require.NoError(l.t, os.WriteFile(l.Path(progressFile), must(json.Marshal(p)), 0o600))
}

// makeHomes leaves four stopped members that have written under 1.0.0, and now have the newest rules and all applications.
func makeHomes(t *testing.T, dir string) {
	l := startNetworkIn(t, dir, "raft", 4).startLoad()
	l.awaitWrites()
	l.Binary = l.new
	l.replace(l.new, nil, l.members...)
	l.Must(l.request(l.members[0], "--upgrade")...)
	l.Must(l.request(l.members[0], "--apps", "+notary,+children")...)
	l.check(l.members...)
	l.save()
	l.Stop()
}

// resume starts the members in a directory, and returns their load, which does not run yet.
func resume(t *testing.T, dir string) *load {
	var p progress
	n := &network{t: t, new: process.Binary(t), Cluster: process.Reopen(t, process.Binary(t), dir)}
	require.NoError(t, json.Unmarshal(must(os.ReadFile(n.Path(progressFile))), &p))
	n.members, n.tokens = n.Nodes, p.Tokens
	authority := n.secure()
	n.backUpTo(n.Path("backup"))
	n.Env = append(n.Env, "LEDGERD_LEDGER_CACHE=16MiB") // the default takes hours to fill at this load, which looks like a leak
	n.Start()
	n.Must("clients", "set", "shop", "*:write", "kv:admin", "topics:admin", "--cert", authority, "--home", n.members[0].Home, "--timeout", testenv.Timeout.String())
	l := n.newLoad()
	l.writers = append(l.writers, l.startChild(), &writer{name: "notary", places: []place{l.inNotary}, write: func(ctx context.Context, member, number int) error {
		return l.chains[member].Client().CallContext(ctx, nil, "notary_add", []string{fmt.Sprintf("%064x", number)})
	}})
	for _, w := range l.writers {
		w.mu.done, w.pruned = p.Done[w.name], p.Done[w.name]
	}
	return l
}

func (l *load) inNotary(at *process.Replica, _ string, _ []int) ([]string, error) {
	hashes, err := l.column(l.sql(at, "ledger", ""), "SELECT encode(hash, 'hex') FROM notary.leaves WHERE kind = 'statement'")
	for i, hash := range hashes {
		hashes[i] = common.HexToHash(hash).Big().String()
	}
	return hashes, err
}

// resources are the metrics that a leak would raise.
var resources = []string{"process_resident_memory_bytes", "go_goroutines", "process_open_fds"}

func endure(l *load, rounds int, round time.Duration) {
	seed := testenv.Number(l.t, "LEDGERD_SEED", rand.Uint64())
	l.t.Log("LEDGERD_SEED", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	series := make([][]float64, len(resources)) // a value for each round
	for i, begun := 1, time.Now(); i <= rounds && !l.t.Failed(); i++ {
		l.start()
		l.awaitAll()
		var faults []string
		for end := begun.Add(time.Duration(i) * round); len(faults) == 0 || time.Until(end) > round/5; {
			faults = append(faults, l.disturb(random))
			time.Sleep(time.Duration(random.Int64N(int64(round / 15))))
		}
		now := l.measure()
		for r := range series {
			series[r] = append(series[r], now[r])
		}
		l.check(l.members...)
		l.save()
		l.prune()
		l.t.Logf("after %v: %.0f MiB, %.0f goroutines and %.0f open files; faults: %s",
			time.Since(begun).Round(time.Second), now[0]/(1<<20), now[1], now[2], strings.Join(faults, ", "))
	}
	for r, values := range series {
		if testenv.Full(false, true) && len(values) == rounds { // a failed run ends early
			early, late := median(values[rounds/4-2:][:3]), median(values[rounds-3:])
			l.t.Logf("%s ends at %.2f of its value after half an hour", resources[r], late/early)
			assert.LessOrEqual(l.t, late, 1.2*early, resources[r])
		}
	}
	l.restoreCopy(l.new, l.backedUp(l.members[0]))
	l.Verify()
}

// measure returns the first member's resources, each as the median of nine seconds under load and without a fault. The member is
// then PostgreSQL's writer, because that role takes a hundred goroutines.
func (l *load) measure() (medians []float64) {
	if first := l.members[0]; first.Metric("ledgerd_postgres_writer") == 0 {
		l.Must("postgres", "handover", "--home", first.Home, "--to", first.Name)
		l.awaitAll()
	}
	samples := make([][]float64, len(resources))
	for range 9 {
		time.Sleep(time.Second)
		for i, name := range resources {
			samples[i] = append(samples[i], l.members[0].Metric(name))
		}
	}
	for _, values := range samples {
		medians = append(medians, median(values))
	}
	return medians
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// disturb causes one fault, ends it, and returns its name when the network is whole again.
func (l *load) disturb(random *rand.Rand) (name string) {
	first, some, other := l.members[0], l.members[random.IntN(len(l.members))], l.members[1+random.IntN(len(l.members)-1)]
	lasting := time.Duration(random.Int64N(int64(8 * time.Second)))
	outage := func(end func(...*process.Replica), nodes ...*process.Replica) {
		end(nodes...)
		time.Sleep(lasting)
		l.Start(nodes...)
	}
	switch random.IntN(8) {
	case 0, 1:
		name = "kill " + other.Name
		outage(l.Kill, other)
	case 2:
		name = "stop " + other.Name
		outage(l.Stop, other)
	case 3:
		name = "kill a quorum"
		outage(l.Kill, l.Except(first)...)
	case 4:
		name = "pause " + some.Name
		l.Pause(some)
		time.Sleep(lasting)
		l.Resume(some)
	case 5:
		name = "kill PostgreSQL on " + some.Name
		files, _ := filepath.Glob(filepath.Join(some.Home, "data", "apps", "postgres-*", "state.server", "*", "postmaster.pid"))
		require.Len(l.t, files, 1)
		pid, _, _ := strings.Cut(string(must(os.ReadFile(files[0]))), "\n")
		require.NoError(l.t, syscall.Kill(must(strconv.Atoi(pid)), syscall.SIGKILL))
	case 6:
		name = "snapshot on " + some.Name
		l.Must("snapshot", "create", "--home", some.Home, "--timeout", testenv.Timeout.String())
	case 7:
		engine := []string{"paxos", "comet"}[random.IntN(2)]
		name = "kill " + other.Name + " under " + engine
		l.Must(l.request(first, "--engine", engine)...)
		outage(l.Kill, other)
		l.awaitWrites()
		l.Must(l.request(first, "--engine", "raft")...)
	}
	l.awaitAll()
	return name
}

// awaitAll waits until each member serves each writer, and runs its own server of PostgreSQL.
func (l *load) awaitAll() {
	l.awaitWrites()
	l.readStandbys(nil)
}

// prune deletes the keys and znodes that check no longer wants, and the history of the keys.
func (l *load) prune() {
	kv, tree, ctx := l.dialEtcd(l.members...), l.dialZooKeeper(l.members...), testenv.Context(l.t)
	defer kv.Close()
	defer tree.Close()
	for _, w := range l.writers {
		var keys []clientv3.Op
		var znodes []any
		for number := w.pruned; number < w.mu.done; number++ {
			if number%keptEvery != 0 && slices.Contains([]string{"etcd", "child", "sql-commit", "log-commit"}, w.name) {
				keys = append(keys, clientv3.OpDelete(fmt.Sprint("/", w.name, "/", number)))
			}
			if number%keptEvery != 0 && slices.Contains([]string{"zookeeper", "sql-commit", "log-commit"}, w.name) {
				znodes = append(znodes, &zk.DeleteRequest{Path: fmt.Sprint("/", w.name, "-writes/", number), Version: -1})
			}
		}
		for some := range slices.Chunk(keys, 100) {
			must(kv.Txn(ctx).Then(some...).Commit())
		}
		for some := range slices.Chunk(znodes, 100) {
			must(tree.Multi(some...))
		}
		w.pruned = w.mu.done
	}
	must(kv.Compact(ctx, must(kv.Get(ctx, "/")).Header.Revision))
}
