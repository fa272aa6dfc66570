package rpc

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/rpc/feed"
	"ledgerd/rpc/query"
)

// Options select what a Service exposes, and its limits. Zero means the default. The tagged fields
// are settings of the section [rpc].
type Options struct {
	Acknowledge string `setting:"acknowledge" range:"written|synced|ordered" doc:"When a client gets the hash of its transaction. written: it is in the node's journal, and survives kill -9; a power failure may lose the last 100 ms. synced: it also survives a power failure. ordered: it is in a block, and survives the loss of this node."`
	Latest      string `setting:"latest" range:"node|network" doc:"Whose newest block a call means by latest or pending. node: this node's, which may be some milliseconds behind. network: each call first asks the other nodes. Nonces always do."`

	AllowUnprotected bool `setting:"allow_unprotected" doc:"Accept legacy transactions without a chain id (before EIP-155). Deployments by accounts without a key need them, such as ERC-1820 and CreateX. Anybody can send them to other chains again."`
	JSTracers        bool `setting:"js_tracers" doc:"Let clients of the namespace debug run tracers in JavaScript. Some bundlers and explorers need them. Each runs in a process of its own, with twice rpc.trace_memory."`

	MaxFilters       int           `setting:"max_filters" range:"1..1000000" doc:"Filters of all clients (eth_newFilter and similar methods). A filter counts once more for each 4 KiB of its addresses and topics."`
	MaxClientFilters int           `setting:"max_client_filters" range:"1..1000000" doc:"Filters of one client (IP address), counted in the same way."`
	CallGas          uint64        `setting:"call_gas" range:"21000..1000000000000" doc:"Gas of one eth_call, eth_estimateGas or eth_simulateV1."`
	CallTimeout      time.Duration `setting:"call_timeout" range:"10ms..10m" doc:"Time of one eth_call, eth_estimateGas, eth_createAccessList or eth_simulateV1."`
	LogTimeout       time.Duration `setting:"log_timeout" range:"10ms..10m" doc:"Time of one eth_getLogs. The error for a longer one has a smaller range to try."`
	MaxLogBlocks     uint64        `setting:"log_range" range:"0..1000000000000" doc:"Blocks in the range of one eth_getLogs; 0 for no limit (rpc.log_timeout and rpc.log_results still apply)."`
	MaxLogs          int           `setting:"log_results" range:"1..10000000" doc:"Logs that one eth_getLogs may return."`
	TraceTimeout     time.Duration `setting:"trace_timeout" range:"10ms..1h" doc:"Execution time of one request of debug_, trace_ or ots_, and time of one ledger_verify."`
	MaxTraceBytes    int           `setting:"trace_memory,bytes" range:"1KiB..2GiB" doc:"Memory for the traces in one answer; less than rpc.max_response."`
	MaxTraces        int           `setting:"trace_results" range:"1..10000000" doc:"Traces that one trace_filter may return."`

	// Version is the middle part of web3_clientVersion: "ledgerd/<Version>/linux-amd64/go1.27".
	Version string
	// KeyStore has the accounts for which the node signs. Nil: none.
	KeyStore KeyStore
	// Mode is set by a development chain. Nil: a production chain.
	Mode Mode
	// Reverted is told of each eth_call and eth_estimateGas that reverted with output. It must not
	// wait for the node. Nil: nobody is told.
	Reverted func(method string, to *common.Address, input, output []byte)
	// Network describes this node and its connections to others. Nil: the node has no peers.
	Network Network
	// CaughtUp is closed once the node has executed the entries that the log had at its start. Nil: it has.
	CaughtUp <-chan struct{}
	// FilterDir is the directory in which filters survive a restart. "": they do not.
	FilterDir string
	// Feed has the limits of the feed.
	Feed feed.Options

	MaxQueueBytes   int           // unsent, per subscription. Default 4 MiB
	FilterTimeout   time.Duration // after which an unpolled filter is removed. Default 5 min
	SyncTimeout     time.Duration // default for eth_sendRawTransactionSync, and the wait for "ordered", beyond the block period. Default 20 s
	ReceiptWait     time.Duration // of eth_getTransactionReceipt, beyond the block period. Default 2 s
	MaxSyncTimeout  time.Duration // default 1 min
	MaxLogCriteria  int           // addresses, or topics of one position. Default 1000
	MaxFeeHistory   uint64        // blocks. Default 1024
	SyncingAfter    uint64        // entries until eth_syncing is true. Default 64
	SyncingInterval time.Duration // between notifications of "syncing". Default 1 s
	Logger          *slog.Logger  // nil discards
	Registerer      prometheus.Registerer
}

// DefaultOptions returns the defaults of the settings.
func DefaultOptions() Options {
	var o Options
	o.defaultSettings()
	return o
}

// The values of Options.Acknowledge and Options.Latest.
const (
	acknowledgeWritten = "written"
	acknowledgeSynced  = "synced"
	acknowledgeOrdered = "ordered"

	latestOfNode    = "node"
	latestOfNetwork = "network"
)

func (o *Options) defaultSettings() {
	o.Acknowledge, o.Latest = cmp.Or(o.Acknowledge, acknowledgeWritten), cmp.Or(o.Latest, latestOfNode)
	o.MaxFilters = cmp.Or(o.MaxFilters, 4096)
	o.MaxClientFilters = cmp.Or(o.MaxClientFilters, 1024)
	o.CallGas = cmp.Or(o.CallGas, 50_000_000)
	o.CallTimeout = cmp.Or(o.CallTimeout, 5*time.Second)
	o.LogTimeout = cmp.Or(o.LogTimeout, 5*time.Second)
	o.MaxLogs = cmp.Or(o.MaxLogs, 20_000)
	o.TraceTimeout = cmp.Or(o.TraceTimeout, time.Minute)
	o.MaxTraceBytes = cmp.Or(o.MaxTraceBytes, 64<<20)
	o.MaxTraces = cmp.Or(o.MaxTraces, 10_000)
}

// ensureDefaults replaces zero values by the defaults.
func (o *Options) ensureDefaults() {
	o.defaultSettings()
	o.MaxQueueBytes = cmp.Or(o.MaxQueueBytes, 4<<20)
	o.Version = cmp.Or(o.Version, "dev")
	o.FilterTimeout = cmp.Or(o.FilterTimeout, 5*time.Minute)
	o.SyncTimeout = cmp.Or(o.SyncTimeout, 20*time.Second)
	o.ReceiptWait = cmp.Or(o.ReceiptWait, 2*time.Second)
	o.MaxSyncTimeout = cmp.Or(o.MaxSyncTimeout, time.Minute)
	o.MaxLogCriteria = cmp.Or(o.MaxLogCriteria, 1000)
	o.MaxFeeHistory = cmp.Or(o.MaxFeeHistory, 1024)
	o.SyncingAfter = cmp.Or(o.SyncingAfter, 64)
	o.SyncingInterval = cmp.Or(o.SyncingInterval, time.Second)
	if o.Network == nil {
		o.Network = noNetwork{}
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
}

func (o *Options) validate() error {
	if min(o.MaxFilters, o.MaxClientFilters, o.MaxQueueBytes, o.MaxLogs, o.MaxLogCriteria, o.MaxTraceBytes, o.MaxTraces) < 0 {
		return errors.New("a limit is negative")
	}
	if !slices.Contains([]string{acknowledgeWritten, acknowledgeSynced, acknowledgeOrdered}, o.Acknowledge) {
		return fmt.Errorf("unknown value %q of Acknowledge", o.Acknowledge)
	}
	if o.Latest != latestOfNode && o.Latest != latestOfNetwork {
		return fmt.Errorf("unknown value %q of Latest", o.Latest)
	}
	return nil
}

func (o *Options) limits() query.Limits {
	return query.Limits{
		CallGas: o.CallGas, CallTimeout: o.CallTimeout,
		LogTimeout: o.LogTimeout, MaxLogBlocks: o.MaxLogBlocks, MaxLogs: o.MaxLogs, MaxLogCriteria: o.MaxLogCriteria,
		TraceTimeout: o.TraceTimeout, MaxTraceBytes: o.MaxTraceBytes, MaxTraces: o.MaxTraces, JSTracers: o.JSTracers,
	}
}
