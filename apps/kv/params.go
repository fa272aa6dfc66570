package kv

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// The parameters for etcd's flags --max-txn-ops and --max-request-bytes. They are in the log, because
// all replicas must refuse the same commands.
const (
	TxnOpsParam       = "max_txn_ops"
	RequestBytesParam = "max_request_bytes"
)

// etcd's defaults.
const (
	defaultTxnOps       = 128
	defaultRequestBytes = 3 << 19
)

// The parameters that OldestRules lack. Limits has their meanings.
const (
	WriteKeysParam  = "max_write_keys"
	minHistoryParam = "min_history"
	maxHistoryParam = "max_history"
)

const (
	maxTxnOps    = 1 << 14 // the port decodes no more
	oldMaxTxnOps = 2048    // under OldestRules
	// Apply takes about a second for 100,000 keys, and a node must not take that for a hang.
	minWriteKeys, maxWriteKeys = 5000, 1_000_000
)

// ValidateParams implements apps.Kind.ValidateParams.
func ValidateParams(raw []byte) error {
	return apps.CheckParams(App, raw, new(Limits).setters())
}

// ValidateSpec implements apps.Kind.ValidateSpec.
func ValidateSpec(s consensus.Spec, params map[string]string) error {
	newer := []string{WriteKeysParam, minHistoryParam, maxHistoryParam}
	if n, _ := strconv.Atoi(params[TxnOpsParam]); n > oldMaxTxnOps { // ValidateParams reports another text
		newer = append(newer, TxnOpsParam)
	}
	return apps.NeedRules(s, App, Rules, params, newer...)
}

// Limits bound a request, and the history.
type Limits struct {
	TxnOps       int // comparisons of a transaction, or operations in one of its branches
	RequestBytes int // of an encoded command
	WriteKeys    int // that one revision deletes; the other bounds of a large command grow with it
	// The store compacts revisions above the age MaxHistory, and above MinHistory if it lacks room.
	MinHistory, MaxHistory time.Duration
}

// LimitsIn returns the limits in an epoch of a segment list.
func LimitsIn(segments []consensus.Segment, epoch consensus.Epoch) Limits {
	l := Limits{defaultTxnOps, defaultRequestBytes, 100_000, time.Hour, 72 * time.Hour}
	apps.ReadParams(consensus.Params(segments, App, epoch), l.setters())
	return l
}

func (l *Limits) setters() map[string]func(value string) error {
	return map[string]func(string) error{
		TxnOpsParam: apps.NumberParam(&l.TxnOps, 1, maxTxnOps), WriteKeysParam: apps.NumberParam(&l.WriteKeys, minWriteKeys, maxWriteKeys),
		minHistoryParam: apps.DurationParam(&l.MinHistory, keptHistory), maxHistoryParam: apps.DurationParam(&l.MaxHistory, keptHistory),
		RequestBytesParam: l.setRequestBytes,
		evmParam: func(value string) error {
			if value != "true" {
				return errors.New("must be true; to turn it off, remove the application and add it again")
			}
			return nil
		},
	}
}

func (l *Limits) setRequestBytes(value string) error {
	n, err := consensus.ParseByteSize(value)
	if err != nil || n < 1<<10 || n > apps.MaxCommandBytes {
		return fmt.Errorf("want a size from 1KiB to %v, which fills a record of the log; have %q", consensus.ByteSize(apps.MaxCommandBytes), value)
	}
	l.RequestBytes = int(n)
	return nil
}

// limitsIn is LimitsIn for Apply.
func (s *Store) limitsIn(epoch consensus.Epoch) Limits {
	if s.limits == (Limits{}) || s.epoch != epoch {
		var segments []consensus.Segment
		if s.opts.Segments != nil {
			segments = s.opts.Segments()
		}
		s.limits, s.epoch = LimitsIn(segments, epoch), epoch
	}
	return s.limits
}
