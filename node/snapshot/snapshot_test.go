package snapshot

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/node/devkeys"
	"ledgerd/node/specs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const window = 16

var catalog = specs.Catalog{Engines: []engine.Kind{local.Kind()}, Apps: []apps.Kind{ledger.Kind(), {Name: "other"}}}

func testGenesis() *genesis.Genesis {
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Network.DedupWindow = window
	g.Network.Add("other")
	g.Network.Rules = map[string]uint32{ledger.App: ledger.Kind().Rules}
	return g
}

// item is the n-th of a history of transfers, with an entry of another application after each
// fourth.
func item(n uint64) store.Item {
	r := consensus.Record{App: "other", ID: consensus.RecordID{Session: 1, Seq: n}, Payload: []byte("nothing to the ledger")}
	if n%5 != 0 {
		accounts := devkeys.Accounts()
		tx := types.MustSignNewTx(accounts[0].Key, types.LatestSignerForChainID(big.NewInt(1337)), &types.DynamicFeeTx{
			ChainID: big.NewInt(1337), Nonce: n - n/5 - 1, Gas: 21000, To: &accounts[1].Address, Value: common.Big1, GasFeeCap: common.Big1, GasTipCap: common.Big0,
		})
		raw, err := tx.MarshalBinary()
		if err != nil {
			panic(err)
		}
		r.App, r.Payload = ledger.App, batch.Encode([][]byte{raw})
	}
	return store.Item{UnixMilli: 1_700_000_000_000 + n, Record: r}
}

// A twin is a log with the ledger that is made of it, without an engine.
type twin struct {
	t      testing.TB
	store  *store.Store
	ledger *ledger.Ledger
}

func openTwin(t testing.TB, dir string) *twin {
	t.Helper()
	g := testGenesis()
	id, err := g.NetworkID()
	require.NoError(t, err)
	store, err := store.Open(t.Context(), store.Options{Dir: filepath.Join(dir, "log"), NetworkID: id, Genesis: g.Network.Spec(), Window: window})
	require.NoError(t, err)
	l, err := ledger.Open(filepath.Join(dir, "ledger"), g, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(t, err)
	w := &twin{t, store, l}
	t.Cleanup(w.close)
	return w
}

func (w *twin) close() {
	require.NoError(w.t, w.ledger.Close())
	require.NoError(w.t, w.store.Close())
}

// advance orders the items from the log's tail up to n, and lets the ledger apply what it has not.
func (w *twin) advance(n uint64) {
	w.t.Helper()
	r, err := w.store.Replica(1)
	require.NoError(w.t, err)
	defer r.Close()
	for next := uint64(w.store.Next()); next <= n; next++ {
		verdicts, err := r.Apply(store.Batch{Applied: next, Items: []store.Item{item(next)}, Sync: true})
		require.NoError(w.t, err)
		require.Equal(w.t, consensus.LSN(next), verdicts[0].LSN)
	}
	entries, err := w.store.Read(w.t.Context(), w.ledger.Applied()+1, consensus.LSN(n+1))
	require.NoError(w.t, err)
	for _, e := range entries {
		if e.Record.App != ledger.App {
			require.NoError(w.t, w.ledger.Advance(w.t.Context(), e.LSN))
			continue
		}
		_, err := w.ledger.Apply(w.t.Context(), apptest.Unbatched(e))
		require.NoError(w.t, err)
	}
	require.NoError(w.t, w.ledger.Drain(w.t.Context()))
}

func (w *twin) source() Source { return w.with(w.store) }

// with returns a source of the ledger with another log.
func (w *twin) with(log Log) Source {
	return Source{Log: log, Catalog: catalog, Capture: func(ctx context.Context, _ ...string) (consensus.LSN, []apply.Part, error) {
		s, err := w.ledger.Capture(ctx)
		if err != nil {
			return 0, nil, err
		}
		stateHash, err := w.ledger.StateHash()
		return w.ledger.Applied(), []apply.Part{{App: ledger.App, StateHash: stateHash, Snapshot: s}}, err
	}}
}

func (w *twin) head() *types.Header { return w.ledger.CurrentHeader() }

func noProgress(uint64, uint64) {}

// created returns the path of a snapshot at LSN n, and what it is of.
func created(t testing.TB, w *twin, n uint64) (string, Info) {
	t.Helper()
	w.advance(n)
	path := filepath.Join(t.TempDir(), "a.snapshot")
	c, err := w.source().CreateFile(t.Context(), path)
	require.NoError(t, err)
	return path, c
}

// ledgerHeader is the length of the header of the ledger's part, which ends with its LSN.
const ledgerHeader = 92

func target(t testing.TB, dir string, g *genesis.Genesis) Target {
	file, err := g.File()
	require.NoError(t, err)
	return Target{
		Dir: dir, Catalog: catalog,
		Log: store.Options{Dir: "log", NetworkID: file.ID, Genesis: file.Spec(), Window: int(file.DedupWindow)},
		OpenApp: func(dir, name string, _ []consensus.Segment) (apps.App, error) {
			return ledger.Kind().Open(apps.Env{Dir: filepath.Join(dir, name), Genesis: file.Text, Settings: &ledger.Options{CacheBytes: 16 << 20}})
		},
	}
}

// TestRestoredNode restores snapshots and applies the rest of the log, which gives the same head.
// The snapshots are at a block, at an entry without a block, and of a node that was restored
// itself.
func TestRestoredNode(t *testing.T) {
	const end = 60
	original := openTwin(t, t.TempDir())
	for _, at := range []uint64{1, 39, 40} {
		path, made := created(t, original, at)
		require.Equal(t, consensus.LSN(at), made.LSN)
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		require.EqualValues(t, len(data), made.Size)
		require.Equal(t, consensus.Digest(sha256.Sum256(data)), made.SHA256)

		f, err := OpenFile(t.Context(), path, noProgress)
		require.NoError(t, err)
		require.Equal(t, made, f.Info)
		dir := filepath.Join(t.TempDir(), "data")
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "old"), 0o755))
		var last uint64
		head, err := f.Restore(t.Context(), target(t, dir, testGenesis()), func(done, total uint64) {
			require.True(t, last < done && done <= total, "%d, then %d of %d", last, done, total)
			last = done
		})
		require.NoError(t, err)
		require.NoError(t, f.Close())
		require.Equal(t, original.head().Hash(), common.Hash(head.Hash))
		require.EqualValues(t, f.parts[ledger.App].at+f.parts[ledger.App].Size, last)
		require.Equal(t, []string{"data"}, names(t, filepath.Dir(dir)), "nothing is left beside it")
		require.Equal(t, []string{"ledger", "log"}, names(t, dir), "what was there is gone")

		restored := openTwin(t, dir)
		require.Equal(t, []consensus.LSN{made.LSN, made.LSN, made.LSN + 1}, []consensus.LSN{restored.ledger.Applied(), restored.store.Trimmed(), restored.store.Next()})
		if at == 40 {
			again, _ := created(t, restored, 50)
			f, err := OpenFile(t.Context(), again, noProgress)
			require.NoError(t, err)
			dir := filepath.Join(t.TempDir(), "data")
			head, err := f.Restore(t.Context(), target(t, dir, testGenesis()), noProgress)
			require.NoError(t, err)
			require.NoError(t, f.Close())
			require.Equal(t, restored.head().Hash(), common.Hash(head.Hash))
			restored = openTwin(t, dir)
		}
		restored.advance(end)
		fresh := openTwin(t, t.TempDir())
		fresh.advance(end)
		require.Equal(t, fresh.head().Hash(), restored.head().Hash())
		require.Equal(t, fresh.ledger.HeaderByNumber(1).Hash(), restored.ledger.HeaderByNumber(1).Hash(), "old blocks come with it")
		want, err := fresh.store.DigestAt(end)
		require.NoError(t, err)
		have, err := restored.store.DigestAt(end)
		require.NoError(t, err)
		require.Equal(t, want, have)
	}
}

// TestExchange crashes between any two steps. Afterwards, the directory has the complete old or new
// data, and the data to keep still exist.
func TestExchange(t *testing.T) {
	for _, worth := range []bool{false, true} {
		for crash := 0; ; crash++ {
			dir := filepath.Join(t.TempDir(), "data")
			fresh := dir + restoringSuffix
			write := func(dir, what string) {
				require.NoError(t, os.MkdirAll(dir, 0o755))
				require.NoError(t, os.WriteFile(filepath.Join(dir, what), nil, 0o600))
			}
			write(dir, "old")
			write(fresh, "new")
			steps := exchangeSteps(fresh, dir, worth)
			for _, step := range steps[:min(crash, len(steps))] {
				require.NoError(t, step())
			}
			require.NoError(t, CleanUp(dir))
			require.NoError(t, CleanUp(dir), "once more")
			has := names(t, dir)[0]
			want := []string{"data"}
			if has == "new" && worth {
				want = append(want, "data"+keptSuffix)
				require.Equal(t, []string{"old"}, names(t, dir+keptSuffix))
			}
			require.Equal(t, want, names(t, filepath.Dir(dir)), "after step %d", crash)
			if crash > len(steps) {
				require.Equal(t, "new", has)
				break
			}
		}
	}
}

func names(t testing.TB, dir string) (all []string) {
	t.Helper()
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, f := range files {
		all = append(all, f.Name())
	}
	return all
}

// TestDamagedFile changes one byte of each part, truncates the file and appends to it. The checksum
// finds each damage.
func TestDamagedFile(t *testing.T) {
	path, _ := created(t, openTwin(t, t.TempDir()), 20)
	good, err := os.ReadFile(path)
	require.NoError(t, err)
	state := int(binary.BigEndian.Uint32(good[len(magic):]))
	require.Less(t, lengthBytes+state, len(good))
	damaged := filepath.Join(t.TempDir(), "damaged")
	refused := func(b []byte, format string, args ...any) {
		t.Helper()
		require.NoError(t, os.WriteFile(damaged, b, 0o600))
		_, err := OpenFile(t.Context(), damaged, noProgress)
		require.ErrorIs(t, err, ErrBad, append([]any{format}, args...)...)
	}
	step := max(len(good)/300, 1)
	for at := range good {
		begin := at < lengthBytes+80 || at >= lengthBytes+state && at < lengthBytes+state+ledgerHeader
		if !begin && at < len(good)-sha256.Size && at%step != 0 {
			continue
		}
		b := slices.Clone(good)
		b[at] ^= 1 << (at % 8)
		refused(b, "byte %d", at)
	}
	for cut := 0; cut < len(good); cut += step {
		refused(good[:cut], "cut off at %d", cut)
	}
	refused(good[:len(good)-1], "the last byte is missing")
	refused(append(slices.Clone(good), 0), "a byte more")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = OpenFile(ctx, path, noProgress)
	require.ErrorIs(t, err, context.Canceled)
	_, err = OpenFile(t.Context(), path+".no", noProgress)
	require.ErrorIs(t, err, os.ErrNotExist)
}

// forge changes the content of a valid file and corrects its checksum.
func forge(t testing.TB, path string, change func(state *store.LogState, ledger []byte) []byte) string {
	t.Helper()
	f, err := OpenFile(t.Context(), path, noProgress)
	require.NoError(t, err)
	defer f.Close()
	part, err := io.ReadAll(f.part(ledger.App))
	require.NoError(t, err)
	part = change(&f.State, part)
	b := f.State.Encode()
	b = append(binary.BigEndian.AppendUint32([]byte(magic), uint32(len(b))), b...)
	b = append(b, part...)
	f.table.Parts[0].Size = int64(len(part))
	table, err := json.Marshal(f.table)
	require.NoError(t, err)
	b = binary.BigEndian.AppendUint32(append(b, table...), uint32(len(table)))
	sum := sha256.Sum256(b)
	forged := filepath.Join(t.TempDir(), "forged")
	require.NoError(t, os.WriteFile(forged, append(b, sum[:]...), 0o600))
	return forged
}

// TestForgedFile: Restore refuses a file whose parts belong to different logs or to another
// network, and leaves no files.
func TestForgedFile(t *testing.T) {
	w := openTwin(t, t.TempDir())
	early, _ := created(t, w, 19)
	path, _ := created(t, w, 29)
	other, err := OpenFile(t.Context(), early, noProgress)
	require.NoError(t, err)
	defer other.Close()
	otherLedger, err := io.ReadAll(other.part(ledger.App))
	require.NoError(t, err)
	for name, tc := range map[string]struct {
		change  func(*store.LogState, []byte) []byte
		genesis func(*genesis.Genesis)
		err     error
	}{
		"the log of another lsn":    {func(s *store.LogState, l []byte) []byte { *s = other.State; return l }, nil, ErrBad},
		"the ledger of another lsn": {func(_ *store.LogState, _ []byte) []byte { return otherLedger }, nil, ErrBad},
		"a ledger that lies about its lsn": {func(s *store.LogState, _ []byte) []byte {
			l := slices.Clone(otherLedger)
			binary.BigEndian.PutUint64(l[ledgerHeader-8:], uint64(s.LSN))
			sum := sha256.Sum256(l[:len(l)-sha256.Size])
			return append(l[:len(l)-sha256.Size], sum[:]...)
		}, nil, ErrBad},
		"another digest at the head": {func(s *store.LogState, l []byte) []byte { s.Last[window-1].Digest[0]++; return l }, nil, ErrBad},
		"a record twice":             {func(s *store.LogState, l []byte) []byte { s.Last[0].Key = s.Last[1].Key; return l }, nil, ErrBad},
		"an earlier clock":           {func(s *store.LogState, l []byte) []byte { s.UnixMilli = 1; return l }, nil, ErrBad},
		"another window":             {func(_ *store.LogState, l []byte) []byte { return l }, func(g *genesis.Genesis) { g.Network.DedupWindow = 32 }, consensus.ErrWrongNetwork},
		"another chain":              {func(_ *store.LogState, l []byte) []byte { return l }, func(g *genesis.Genesis) { g.Coinbase[0]++ }, consensus.ErrWrongNetwork},
		"a state of another root": {func(_ *store.LogState, l []byte) []byte {
			at := bytes.LastIndex(l, devkeysAccount())
			require.Positive(t, at)
			l[at+len(devkeysAccount())+4]++ // the balance
			sum := sha256.Sum256(l[:len(l)-sha256.Size])
			return append(l[:len(l)-sha256.Size], sum[:]...)
		}, nil, ledger.ErrBadSnapshot},
		"a ledger that is cut off": {func(_ *store.LogState, l []byte) []byte { return l[:len(l)-100] }, nil, ledger.ErrBadSnapshot},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			g := testGenesis()
			if tc.genesis != nil {
				tc.genesis(g)
			}
			to := target(t, dir, g)
			f, err := OpenFile(t.Context(), forge(t, path, tc.change), noProgress)
			if err == nil {
				_, err = f.Restore(t.Context(), to, noProgress)
				require.NoError(t, f.Close())
			}
			require.ErrorIs(t, err, tc.err)
			require.Empty(t, names(t, filepath.Dir(dir)))
		})
	}
}

// devkeysAccount is the key under which a development account is stored (package statestore).
func devkeysAccount() []byte {
	return append([]byte{0xe0}, crypto.Keccak256(devkeys.Addresses()[3][:])...)
}

func TestWriteRefuses(t *testing.T) {
	w := openTwin(t, t.TempDir())
	_, err := w.source().write(t.Context(), io.Discard)
	require.ErrorIs(t, err, errEmpty)
	w.advance(30)

	behind := openTwin(t, t.TempDir())
	behind.advance(29)
	_, err = w.with(behind.store).write(t.Context(), io.Discard)
	require.ErrorIs(t, err, apply.ErrLogBehind)

	dir := t.TempDir()
	_, err = w.with(behind.store).CreateFile(t.Context(), filepath.Join(dir, "f"))
	require.ErrorIs(t, err, apply.ErrLogBehind)
	require.Empty(t, names(t, dir), "nothing is left of what could not be made")

	require.NoError(t, w.store.Trim(30-window)) // what is W above it has all its ids
	_, err = w.source().write(t.Context(), io.Discard)
	require.NoError(t, err)
	late := openTwin(t, t.TempDir())
	late.advance(40)
	require.NoError(t, late.store.Trim(15))
	_, err = w.with(late.store).write(t.Context(), io.Discard)
	require.ErrorIs(t, err, consensus.ErrTrimmed, "lsn 15")

	taken := filepath.Join(dir, "taken")
	require.NoError(t, os.WriteFile(taken, []byte("mine"), 0o600))
	_, err = w.source().CreateFile(t.Context(), taken)
	require.ErrorIs(t, err, ErrExists)
	text, err := os.ReadFile(taken)
	require.NoError(t, err)
	require.Equal(t, "mine", string(text))

	full := errors.New("full")
	_, err = w.source().write(t.Context(), failing{full})
	require.ErrorIs(t, err, full)
}

type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }

func anyState(string, consensus.LSN) bool { return true }

// text is the snapshot of an application without a format.
type text string

func (s text) Write(_ context.Context, w io.Writer) error {
	_, err := io.WriteString(w, string(s))
	return err
}

func (text) Release() {}

// TestSnapshotsOfSingleApplications: the snapshots of one application never displace another's, nor
// the snapshots of the whole node.
func TestSnapshotsOfSingleApplications(t *testing.T) {
	w := openTwin(t, t.TempDir())
	w.advance(10)
	at, removed := consensus.LSN(0), ""
	source := Source{Log: w.store, Capture: func(_ context.Context, apps ...string) (_ consensus.LSN, parts []apply.Part, _ error) {
		for _, app := range apps {
			parts = append(parts, apply.Part{App: app, Snapshot: text(app)})
		}
		at++
		return at, parts, nil
	}}
	source.Catalog.Apps = []apps.Kind{{Name: "a"}, {Name: "b"}}
	dir, usable := t.TempDir(), func(app string, _ consensus.LSN) bool { return app != removed }
	makeAll := func(sets ...string) (m *Manager, kept string) {
		for _, apps := range sets {
			var err error
			m, err = OpenManager(dir, 2, source, usable, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			_, err = m.Make(t.Context(), strings.Split(apps, "")...)
			require.NoError(t, err)
		}
		for _, i := range m.List() {
			kept += fmt.Sprintf(" %s@%d", i.Apps, i.LSN)
		}
		return m, kept
	}
	m, kept := makeAll("ab", "b", "a", "a", "a")
	require.Equal(t, " a@5 a@4 b@2 a,b@1", kept)
	require.Equal(t, []consensus.LSN{4, 1, 1, 2}, []consensus.LSN{m.Oldest("a"), m.Oldest("b"), m.Oldest("a", "b"), m.Newest("b")})
	removed = "b"
	_, kept = makeAll("a")
	require.Equal(t, " a@6 a@5", kept)
}

// TestProven: a state needs the signatures of more members than may lie, each counted once.
func TestProven(t *testing.T) {
	spec, s := consensus.Spec{Faults: consensus.ByzantineFaults}, Attestation{LSN: 7, State: "kv-1"}
	var keys []ed25519.PrivateKey
	for i := range 5 {
		keys = append(keys, ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i)}, ed25519.SeedSize)))
		spec.Members = append(spec.Members, consensus.Member{NodeKey: s.Sign(keys[i]).Key})
	}
	spec.Members = spec.Members[:4]
	byzantine, other := s.Sign(keys[0]), s
	other.StateHash[0]++
	require.True(t, s.Proven(spec, []Signature{byzantine, s.Sign(keys[3])}))
	for name, second := range map[string]Signature{"twice": byzantine, "no member": s.Sign(keys[4]), "another state": other.Sign(keys[1]), "no key": {}} {
		require.False(t, s.Proven(spec, []Signature{byzantine, second}), name)
	}
	spec.Faults = consensus.CrashFaults
	require.True(t, s.Proven(spec, []Signature{byzantine}))
	require.False(t, s.Proven(spec, []Signature{s.Sign(keys[4])}))
}

func TestManager(t *testing.T) {
	w := openTwin(t, t.TempDir())
	dir := filepath.Join(t.TempDir(), "snapshots")
	open := func() *Manager {
		m, err := OpenManager(dir, 2, w.source(), anyState, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return m
	}
	m := open()
	require.Empty(t, m.List())
	require.NoDirExists(t, dir, "it is made with the first snapshot")
	require.Equal(t, []consensus.LSN{0, 0}, []consensus.LSN{m.Oldest(), m.Newest()})
	_, err := m.Make(t.Context())
	require.ErrorIs(t, err, errEmpty)

	var made []Info
	for _, at := range []uint64{10, 20, 30} {
		w.advance(at)
		info, err := m.Make(t.Context())
		require.NoError(t, err)
		require.Equal(t, consensus.LSN(at), info.LSN)
		again, err := m.Make(t.Context())
		require.NoError(t, err)
		require.Equal(t, info, again, "nothing was applied since")
		made = append(made, info)
	}
	require.Equal(t, []Info{made[2], made[1]}, m.List(), "newest first, and no more than two")
	require.Equal(t, []consensus.LSN{20, 30}, []consensus.LSN{m.Oldest(), m.Newest()})
	require.Equal(t, []string{fileName(made[1]), fileName(made[2])}, names(t, dir))

	var got bytes.Buffer
	_, err = io.CopyBuffer(&got, struct{ io.Reader }{io.NewSectionReader(readerAt(func(p []byte, at int64) (int, error) { return m.ReadAt(made[2], at, p) }), 0, made[2].Size)}, make([]byte, 10_000))
	require.NoError(t, err)
	require.Equal(t, made[2].SHA256, consensus.Digest(sha256.Sum256(got.Bytes())))
	n, err := m.ReadAt(made[2], made[2].Size-3, make([]byte, 10))
	require.Equal(t, 3, n)
	require.Equal(t, io.EOF, err)
	_, err = m.ReadAt(made[0], 0, make([]byte, 1))
	require.ErrorIs(t, err, peer.ErrNoSnapshot)

	for _, name := range []string{"making-123.part", "notes.txt", "00000000000000000007-00.snapshot"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600))
	}
	m = open()
	require.Equal(t, []Info{made[2], made[1]}, m.List())
	require.Equal(t, []string{"00000000000000000007-00.snapshot", fileName(made[1]), fileName(made[2]), "notes.txt"}, names(t, dir))
	require.NoError(t, os.Remove(m.Path(made[1])))
	_, err = m.ReadAt(made[1], 0, make([]byte, 1))
	require.ErrorIs(t, err, peer.ErrNoSnapshot)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w.advance(31)
	_, err = m.Make(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, made[2].LSN, m.Newest())
	require.Len(t, names(t, dir), 3, "nothing half made")
}

type readerAt func([]byte, int64) (int, error)

func (f readerAt) ReadAt(p []byte, at int64) (int, error) { return f(p, at) }

// TestMakeTakesTurns: concurrent calls make one snapshot, and all of them return it.
func TestMakeTakesTurns(t *testing.T) {
	w := openTwin(t, t.TempDir())
	w.advance(5)
	m, err := OpenManager(filepath.Join(t.TempDir(), "snapshots"), 2, w.source(), anyState, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	got := make(chan Info, 4)
	for range cap(got) {
		go func() {
			info, err := m.Make(context.Background())
			if err != nil {
				t.Errorf("make: %v", err)
			}
			got <- info
		}()
	}
	for range cap(got) {
		<-got
	}
	require.Len(t, m.List(), 1)
}
