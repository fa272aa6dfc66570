package kv

import (
	"errors"
	"fmt"
	"strconv"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// The parameters for etcd's flags --max-txn-ops and --max-request-bytes. They are in the log, because
// all replicas must refuse the same commands.
const (
	txnOpsParam       = "max_txn_ops"
	requestBytesParam = "max_request_bytes"
)

// etcd's defaults.
const (
	defaultTxnOps       = 128
	defaultRequestBytes = 3 << 19
)

// maxTxnOps is about the number of small puts that the budget of a command pays for.
const maxTxnOps = 2048

// ValidateParams implements apps.Kind.ValidateParams.
func ValidateParams(raw []byte) error {
	var l Limits
	return apps.CheckParams(App, raw, map[string]func(string) error{
		txnOpsParam: l.setTxnOps, requestBytesParam: l.setRequestBytes,
		evmParam: func(value string) error {
			if value != "true" {
				return errors.New("must be true; to turn it off, remove the application and add it again")
			}
			return nil
		},
	})
}

// Limits bound a request.
type Limits struct {
	TxnOps       int // comparisons of a transaction, or operations in one of its branches
	RequestBytes int // of an encoded command
}

// LimitsIn returns the limits in an epoch of a segment list.
func LimitsIn(segments []consensus.Segment, epoch consensus.Epoch) Limits {
	l, params := Limits{defaultTxnOps, defaultRequestBytes}, consensus.Params(segments, App, epoch)
	_, _ = l.setTxnOps(params[txnOpsParam]), l.setRequestBytes(params[requestBytesParam]) // absent: the default stays
	return l
}

func (l *Limits) setTxnOps(value string) error {
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 || n > maxTxnOps {
		return fmt.Errorf("want a number from 1 to %d, have %q", maxTxnOps, value)
	}
	l.TxnOps = n
	return nil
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
