package ledgercli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
)

// `ledgerd dev` takes every command line of Anvil 1.7 and of `hardhat node`, or says why it cannot. This
// file has the flags that need no code of their own.

// devAliases are further names of flags.
var devAliases = map[string]string{
	"allow-origin":           "cors",
	"auto-unlock":            "auto-impersonate",
	"block-base-fee-per-gas": "base-fee",
	"blockTime":              "block-time",
	"enable-trace-printing":  "print-traces",
	"fork":                   "fork-url",
	"hostname":               "host",
	"ipcpath":                "ipc",
	"jobs":                   "threads",
	"no-console-log":         "disable-console-log",
	"no-create2":             "disable-default-create2-deployer",
	"no-mine":                "no-mining",
	"no-priority-fee":        "disable-min-priority-fee",
	"no-rpc-rate-limit":      "no-rate-limit",
	"quiet":                  "silent",
	"rpc-url":                "fork-url",
	"tracing":                "steps-tracing",
	"tx-gas-limit":           "enable-tx-gas-limit",
}

// A foreignFlag is a flag of Anvil that changes nothing here. --help leaves it out.
type foreignFlag struct {
	name, short string
	takesValue  bool
	// The node behaves as the flag asks if the flag has one of these values; "true" for a flag without
	// a value.
	met []string
	// With another value, the node stops if the flag is needed. Otherwise it only prints the reason.
	needed bool
	reason string
}

const (
	diskReason    = "the node keeps blocks and states on disk; see --datadir and --prune-history"
	outputReason  = "see --silent, --log-level and --log-format"
	networkReason = "the chain has Ethereum's rules"
	rateReason    = "the node does not limit its rate, and repeats the requests that the upstream refuses for it"
)

var foreignFlags = []foreignFlag{
	{name: "steps-tracing", met: []string{"true"}},
	{name: "no-rate-limit", met: []string{"true"}},

	{name: "gas-price", takesValue: true, reason: "under EIP-1559 it has none in Anvil either; see --base-fee"},
	{name: "cache-path", takesValue: true, reason: diskReason},
	{name: "max-persisted-states", takesValue: true, reason: diskReason},
	{name: "transaction-block-keeper", takesValue: true, reason: diskReason},
	{name: "compute-units-per-second", takesValue: true, reason: rateReason},
	{name: "no-storage-caching", reason: "the node shares no cache with other runs; only --datadir keeps what it has read"},
	{name: "color", takesValue: true, met: []string{"auto", "never"}, reason: outputReason},
	{name: "json", reason: outputReason},
	{name: "md", reason: outputReason},
	{name: "verbosity", short: "v", reason: outputReason},

	{name: "hardfork", takesValue: true, met: []string{"latest", "osaka", "Osaka"}, needed: true,
		reason: "the ledger executes only the Osaka rules, under which code for earlier forks runs too; omit the flag"},
	{name: "network", short: "n", takesValue: true, met: []string{"ethereum"}, needed: true, reason: networkReason},
	{name: "celo", needed: true, reason: networkReason},
	{name: "optimism", needed: true, reason: networkReason},
	{name: "slots-in-an-epoch", takesValue: true, met: []string{"0"}, needed: true, reason: "every block is safe and finalized at once"},
	{name: "memory-limit", takesValue: true, needed: true, reason: "only gas bounds the memory of go-ethereum's EVM"},
	{name: "disable-pool-balance-checks", needed: true, reason: "the pool always checks the balance; anvil_setBalance funds an account"},
	{name: "preserve-historical-states", needed: true, reason: "a state file has only the newest state; --datadir keeps all states"},
	{name: "mnemonic-seed-unsafe", takesValue: true, needed: true, reason: "the accounts would differ from Anvil's; pass the phrase that Anvil prints as --mnemonic"},
	{name: "fork-transaction-hash", takesValue: true, needed: true,
		reason: "the transactions before it in its block may carry blobs, which the ledger does not execute; use --fork-block-number"},
}

func registerForeign(flags *pflag.FlagSet) {
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(devAliases[name], name))
	})
	for _, f := range foreignFlags {
		if f.takesValue {
			flags.StringP(f.name, f.short, "", f.reason)
		} else {
			flags.BoolP(f.name, f.short, false, f.reason)
		}
		flags.Lookup(f.name).Hidden = true
	}
}

// checkForeign returns an error with all flags that the node cannot obey, and notes on w those that have
// no effect.
func checkForeign(flags *pflag.FlagSet, w io.Writer) error {
	var refused []error
	for _, f := range foreignFlags {
		switch value := flags.Lookup(f.name).Value.String(); {
		case !flags.Changed(f.name) || slices.Contains(f.met, value) || value == "false":
		case f.needed:
			refused = append(refused, cli.Usagef("--%s is not supported: %s", f.name, f.reason))
		default:
			fmt.Fprintf(w, "--%s has no effect: %s\n", f.name, f.reason)
		}
	}
	return errors.Join(refused...)
}

// optionalValues are flags whose value may be omitted. pflag then takes a value only after "=", and
// leaves the value in `--ipc PATH` as an argument.
type optionalValues struct {
	flags *pflag.FlagSet
	bare  map[int]*string // the flag without "=" that precedes each argument
}

// omitted is pflag's value for such a flag without "=". --help shows it.
const omitted = "default"

type optionalValue struct {
	all      *optionalValues
	value    *string
	fallback string
}

func (v optionalValue) String() string { return *v.value }
func (v optionalValue) Type() string   { return "string" }

func (v optionalValue) Set(text string) error {
	if *v.value = text; text == omitted {
		*v.value, v.all.bare[v.all.flags.NArg()] = v.fallback, v.value
	}
	return nil
}

// add registers a flag. value stays "" without the flag, and becomes fallback if the flag has no value.
func (o *optionalValues) add(value *string, name, fallback, usage string) {
	o.flags.Var(optionalValue{o, value, fallback}, name, usage+"; by default "+fallback)
	o.flags.Lookup(name).NoOptDefVal = omitted
}

// take gives the arguments of the command to their flags.
func (o *optionalValues) take(args []string) error {
	for i, arg := range args {
		if o.bare[i] == nil {
			return fmt.Errorf("unknown argument %q", arg)
		}
		*o.bare[i] = arg
	}
	return nil
}
