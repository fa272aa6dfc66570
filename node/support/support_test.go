package support

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/config"
	"ledgerd/node/home"
)

func newHome(t *testing.T) home.Home {
	h := home.Home(t.TempDir())
	require.NoError(t, os.WriteFile(h.Genesis(), nil, 0o600))
	return h
}

// TestMessages: invariant 1.
func TestMessages(t *testing.T) {
	stop := &apply.StopError{App: "kv", LSN: 7, Err: errors.New("the key wheat\nis odd")}
	for _, test := range []struct {
		attrs []any
		want  string
	}{
		{[]any{"part", "log", "member", "bank-a", "err", errors.New("lsn 5 is unwritten")}, `"member":"bank-a","err":"lsn 5 is unwritten"`},
		{[]any{"part", "backup", "err", fmt.Errorf("snapshot: %w", stop)}, `"snapshot: application kv stopped at lsn 7: [withheld]"`},
		{[]any{"part", "log", "err", errors.New("dry run of rules 3 of kv: wheat")}, `"dry run of rules 3 of kv: [withheld]"`},
		{[]any{"part", "log", "err", errors.New(`kv: the prefix "wheat \" wheat" overlaps "wheat…`)}, `"kv: the prefix [withheld] overlaps [withheld]"`},
		{[]any{"part", "backup", "err", errors.New("get https://me:wheat/wheat@s3.test:9000/wheat?key=wheat fails")}, `"get https://s3.test:9000 fails"`},
		{[]any{"part", "log", "err", errors.New("postgres at db.test:5432/wheat user=wheat")}, `"postgres at db.test:5432 user=[withheld]"`},
		{[]any{"part", "log", "module", "consensus", "block", "wheat"}, `"block":"[withheld]"`},
		{[]any{"part", "topics", "topic", "wheat", "lsn", consensus.LSN(3), "took", time.Second}, `"topic":"[withheld]","lsn":3,"took":"1s"`},
		{[]any{"part", "kv", "err", fmt.Errorf("wheat: %w", errors.Join(consensus.ErrFailed, syscall.EIO))}, `"[withheld]: storage failed: input/output error"`},
		{[]any{"err", stop, "list", []string{"wheat"}, slog.Group("row", "name", "wheat")}, `"err":"[withheld]: application stopped","list":"[withheld]","row":"[withheld]"`},
		{[]any{"err", &fs.PathError{Op: "open", Path: "/wheat/backup.key", Err: syscall.ENOENT}}, `"[withheld]: open backup.key: no such file or directory"`},
		{[]any{"err", &config.Error{Key: "rpc.listen", Line: 4, Reason: "wheat"}}, `"[withheld]: rpc.listen (line 4): invalid setting"`},
		{[]any{"panic", "wheat", "stack", "wheat(0x77)\n" + string(debug.Stack())}, `support/support_test.go:`},
	} {
		h := newHome(t)
		r := Record(h)
		slog.New(r).With(test.attrs[:2]...).Error("it fails", test.attrs[2:]...)
		slog.New(r).Debug("wheat")
		r.Close()
		text, err := readMessages(h)
		require.NoError(t, err)
		require.Contains(t, string(text), test.want)
		require.NotContains(t, string(text), "wheat")
	}
}

func TestMessagesAreBounded(t *testing.T) {
	h := newHome(t)
	line := []byte(`"` + strings.Repeat("a", 9997) + "\"\n")
	for range 3 * maxFileBytes / len(line) {
		_, err := messageFile{h}.Write(line)
		require.NoError(t, err)
	}
	text, err := readMessages(h)
	require.NoError(t, err)
	require.InDelta(t, 1.5*maxFileBytes, len(text), maxFileBytes/2)
	for line := range strings.Lines(string(text)) {
		require.True(t, json.Valid([]byte(line)))
	}

	_, err = messageFile{home.Home(t.TempDir())}.Write(line)
	require.ErrorIs(t, err, home.ErrNotHome)
}

// TestHungDisk: invariant 2. Opening a pipe blocks until it has a reader.
func TestHungDisk(t *testing.T) {
	h := newHome(t)
	require.NoError(t, syscall.Mkfifo(h.Messages(), 0o600))
	r := Record(h)
	slog.New(r).Error("the disk hangs")
	for range 2 * maxWaiting {
		slog.New(r).Warn("")
	}
	r.Close()
	reader, err := os.OpenFile(h.Messages(), os.O_RDWR, 0)
	require.NoError(t, err)
	<-r.closed
	require.NoError(t, reader.Close())
}

func TestSettings(t *testing.T) {
	for value, want := range map[string]string{
		"127.0.0.1:8545":                       "127.0.0.1:8545",
		"shared_buffers=1GB":                   "shared_buffers=1GB",
		"jit = off":                            "jit=off",
		"app.pin=1234":                         "app.pin=[withheld]",
		"primary_conninfo='password=wheat'":    "primary_conninfo=password=[withheld]",
		"ssl_passphrase_command 'echo wheat'":  withheld,
		"jit=on\nprimary_conninfo='wheat'":     "jit=[withheld]",
		"app.key: wheat":                       withheld,
		"# the old password is wheat":          withheld,
		"first=https://w.test/wheat":           "first=https://w.test",
		"https://node.test:8545/wheat?a=wheat": "https://node.test:8545",
		"https://me:whe/at@s3.test/b":          withheld,
		"me:wheat@s3.test/b":                   withheld,
		"/home/" + strings.Repeat("5e", 32):    withheld,
		"/":                                    "/",
	} {
		require.Equal(t, want, redactSetting("list", value))
	}
	require.Equal(t, withheld, redactSetting("api_token", "wheat"))
}

func TestMetrics(t *testing.T) {
	require.Equal(t, `lag{group="1",topic="1"} 5`+"\n"+`bytes{app="kv",topic="2"} 6`+"\n"+`bytes{topic="1"} 7`,
		string(redactMetrics([]byte(`lag{group="a\",app=\"wheat",topic="wheat"} 5`+"\n"+`bytes{app="kv",topic="rye"} 6`+"\n"+`bytes{topic="wheat"} 7`))))
}
