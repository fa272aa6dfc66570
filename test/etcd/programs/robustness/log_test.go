package robustness

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
)

// writeWAL writes the commands in the log of a ledgerd into dir, as etcd writes its own log,
// because etcd's test reads it from there.
func writeWAL(lg *zap.Logger, url, dir string) error {
	commands, err := readLog(url)
	if err != nil {
		return err
	}
	w, err := wal.Create(lg, datadir.ToWALDir(dir), nil)
	if err != nil {
		return err
	}
	var entries []*raftpb.Entry
	for _, c := range commands {
		var r pb.InternalRaftRequest
		if err := proto.Unmarshal(c, &r); err != nil {
			return fmt.Errorf("a command in the log: %w", err)
		}
		if r.Put == nil && r.DeleteRange == nil && r.Txn == nil && r.Compaction == nil && r.LeaseGrant == nil && r.LeaseRevoke == nil {
			continue // changes no key
		}
		entries = append(entries, &raftpb.Entry{Type: raftpb.EntryNormal.Enum(), Term: proto.Uint64(1), Index: proto.Uint64(uint64(len(entries) + 1)), Data: c})
	}
	last := proto.Uint64(uint64(len(entries)))
	return errors.Join(w.Save(&raftpb.HardState{Term: proto.Uint64(1), Commit: last}, entries), w.Close())
}

// readLog returns the commands of the key-value store in the log.
func readLog(url string) (commands [][]byte, err error) {
	var tail quantity
	if err := call(url, &tail, "log_tail"); err != nil {
		return nil, err
	}
	for next := quantity(1); next < tail; {
		var entries []struct {
			LSN     quantity
			App     string
			Payload string
		}
		if err := call(url, &entries, "log_read", next, tail); err != nil {
			return nil, err
		}
		for _, e := range entries {
			next = e.LSN + 1
			if e.App != "kv" {
				if strings.Contains("+"+e.App+"+", "+kv+") {
					return nil, fmt.Errorf("lsn %d is an atomic entry, which the model of etcd cannot replay", e.LSN)
				}
				continue
			}
			payload, err := hex.DecodeString(strings.TrimPrefix(e.Payload, "0x"))
			if err != nil {
				return nil, err
			}
			commands = append(commands, split(payload)...)
		}
	}
	return commands, nil
}

// split returns the commands of a record. apps/kit/apply/record.go has the format.
func split(payload []byte) (commands [][]byte) {
	kind, rest := payload[0], payload[1:]
	if kind&0x80 != 0 { // with a salt
		kind, rest = kind&^0x80, rest[16:]
	}
	switch kind {
	case 1:
	case 2: // with a reading of the clock, while there are leases
		rest = rest[8:]
	default:
		panic(fmt.Sprintf("a record of kind %d", payload[0]))
	}
	for len(rest) > 0 {
		length, n := binary.Uvarint(rest)
		commands, rest = append(commands, rest[n:n+int(length)]), rest[n+int(length):]
	}
	return commands
}

// quantity is a number as JSON-RPC writes it.
type quantity uint64

func (q quantity) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%#x", uint64(q)), nil }

func (q *quantity) UnmarshalText(text []byte) error {
	_, err := fmt.Sscanf(string(text), "0x%x", (*uint64)(q))
	return err
}

func call(url string, result any, method string, params ...any) error {
	body, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
	if err != nil {
		return err
	}
	resp, err := http.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer := struct {
		Result any
		Error  json.RawMessage
	}{Result: result}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	if answer.Error != nil {
		return fmt.Errorf("%s: %s", method, answer.Error)
	}
	return nil
}
