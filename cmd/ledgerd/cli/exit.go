package cli

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/safety"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/statesync"
	"ledgerd/rpc/listen"
	"ledgerd/testnet/launch"
)

// An ExitCode tells scripts and supervisors why the process ended. Most numbers come from BSD's
// sysexits.h, which differ from the codes of the shell and of the Go runtime.
type ExitCode int

// The exit codes. `ledgerd help exit-codes` explains them.
const (
	ExitOK          ExitCode = 0
	ExitError       ExitCode = 1
	ExitUsage       ExitCode = 2
	ExitData        ExitCode = 65
	ExitNotMember   ExitCode = 67
	ExitUnavailable ExitCode = 69
	ExitUnchanged   ExitCode = 70
	ExitCannotMake  ExitCode = 73
	ExitStorage     ExitCode = 74
	ExitInUse       ExitCode = 75
	ExitDivergence  ExitCode = 76
	ExitPermission  ExitCode = 77
	ExitMismatch    ExitCode = 78
	ExitCutOff      ExitCode = 79
	ExitEngine      ExitCode = 80
	ExitVersion     ExitCode = 81
	ExitNotNow      ExitCode = 82
	ExitNever       ExitCode = 83
	ExitLostHalf    ExitCode = 84
	ExitKilled      ExitCode = 130
)

type exitRow struct {
	code    ExitCode
	meaning string
	advice  string
	is      func(error) bool // nil: only Wrap gives an error this code
}

// exitCodes is the table of exit codes. The first row with a matching error wins, so more serious
// errors come first.
var exitCodes = []exitRow{
	{ExitOK, "success; a node stopped cleanly", "", nil},
	{ExitError, "any other error", "read the message", nil},
	{ExitVersion, "the data, a snapshot or the network have another version than this program; nothing was changed",
		"use the version of the program that the network runs; the message names both versions", is(consensus.ErrVersion)},
	{ExitUsage, "a mistake in the command line or in config.toml; also a Go panic, with a stack on stderr", "correct it; a restart does not help", isUsage},
	{ExitCutOff, "the log was recovered without this node, and the node has entries that are no longer part of it",
		"run `ledgerd log recover apply` with the recovery's files; it moves these entries to a file, and the node joins again", is(consensus.ErrCutOff)},
	{ExitDivergence, "an application got another state when it replayed the log, or the members agree on another history than this node's",
		"do not restart; keep the home, compare with other nodes, rebuild from the log", is(apply.ErrDivergence, consensus.ErrDiverged)},
	{ExitStorage, "a write or sync failed, or did not return in time (log.max_write)", "repair the disk (full, broken or hanging), then restart",
		is(consensus.ErrFailed, syscall.EIO, syscall.ENOSPC, syscall.EDQUOT)},
	{ExitEngine, "the engine that orders the log has failed; the message has the reason", "restart; if it fails again, keep the home and compare with other nodes",
		is(consensus.ErrEngineFailed)},
	{ExitData, "stored data, a snapshot or a backup are corrupt; the message names the position. Also: a receipt does not verify", "do not restart, and never start an old copy of a member's disk; follow docs/incidents.md",
		is(consensus.ErrCorrupt, apply.ErrLogBehind, snapshot.ErrBad, backup.ErrBad)},
	{ExitMismatch, "the data or the other nodes belong to another chain than the genesis, the checkpoint or the flags; or this program lacks an engine or application of the network",
		"use the home of this genesis; compare peer.checkpoint with `ledgerd log status` of a node that you trust",
		is(consensus.ErrWrongNetwork, consensus.ErrCheckpoint, ErrOtherChain, specs.ErrUnknown)},
	{ExitNotMember, "the node should order the log but is not a member: no member has its key, or its log is not the one that this member had",
		"use the member's own home; after the loss of the log, a reconfiguration admits the node under a new id", is(consensus.ErrNotMember)},
	{ExitUnchanged, "the log was not reconfigured: the request was refused, another one was sealed first, or too few of the next members got ready",
		"nothing has changed; solve the problem in the message and ask again", is(errNotReconfigured)},
	{ExitNotNow, "may-stop: stopping the node now risks an outage", "bring back the nodes in the message, or use --wait", is(safety.ErrNotNow)},
	{ExitNever, "may-stop: the network needs the node even while all others are well", "plan an outage, or add members first", is(safety.ErrNever)},
	{ExitLostHalf, "parent compare: a commit of two networks has lost its half in one of them", "repeat or undo the other half; --after then hides the commit", nil},
	{ExitInUse, "another process uses the home", "stop the other process, or wait for it", is(home.ErrInUse, consensus.ErrLocked)},
	{ExitPermission, "other users can read a file with a secret. Also: a node refuses an auditor of the notary", "chmod 600; make a new secret if somebody may have read it", is(home.ErrTooOpen)},
	{ExitCannotMake, "a file or directory cannot be made, or exists already", "check the path in the message", is(home.ErrCannotCreate, home.ErrExists, launch.ErrNotEmpty, snapshot.ErrExists)},
	{ExitUnavailable, "the node cannot listen on an address, or another node does not answer", "check the address in the message", isUnavailable},
	{ExitKilled, "a second signal ended the process during its clean stop", "restart; the node replays the end of the log", nil},
}

// ErrOtherChain means that a flag asks for another chain than the data directory holds.
var ErrOtherChain = errors.New("holds another chain")

// Wrap gives an error this exit code, for a cause that has no sentinel. It returns nil for nil.
func (c ExitCode) Wrap(err error) error {
	if err == nil {
		return nil
	}
	return codedError{err, c}
}

type codedError struct {
	error
	code ExitCode
}

func (e codedError) Unwrap() error { return e.error }

// CodeOf finds the exit code of an error.
func CodeOf(err error) ExitCode {
	if err == nil {
		return ExitOK
	}
	if ended, ok := errors.AsType[*launch.Ended](err); ok && ended.Code > 0 {
		return ExitCode(ended.Code) // `testnet up` ends with the code of the node, which is from this table
	}
	if coded, ok := errors.AsType[codedError](err); ok {
		return coded.code
	}
	for _, row := range exitCodes {
		if row.is != nil && row.is(err) {
			return row.code
		}
	}
	return ExitError
}

// is matches errors that wrap one of the targets.
func is(targets ...error) func(error) bool {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
}

func isUsage(err error) bool {
	return errors.As(err, new(usageError)) || errors.As(err, new(*config.Error)) || errors.Is(err, home.ErrNotHome) || errors.Is(err, launch.ErrNoNetwork) ||
		errors.Is(err, backup.ErrKey) || errors.Is(err, backup.ErrRange) || errors.Is(err, statesync.ErrNoFullJoin) || errors.Is(err, home.ErrRestoring)
}

func isUnavailable(err error) bool {
	if request := (*url.Error)(nil); errors.As(err, &request) && request.Timeout() { // os.IsTimeout does not unwrap
		return true
	}
	return errors.Is(err, listen.ErrListen) || errors.As(err, new(*net.OpError)) || os.IsTimeout(err)
}

// exitCodesTopic prints the table. It is a help topic, not a command.
func exitCodesTopic() *cobra.Command {
	var b strings.Builder
	b.WriteString("The exit codes, and what to do:\n\n")
	rows := slices.SortedFunc(slices.Values(exitCodes), func(a, b exitRow) int { return int(a.code - b.code) })
	for _, row := range rows {
		fmt.Fprintf(&b, "  %3d  %s\n", row.code, row.meaning)
		if row.advice != "" {
			fmt.Fprintf(&b, "       %s\n", row.advice)
		}
	}
	return &cobra.Command{
		Use:     "exit-codes",
		Short:   "What each exit code means, and what to do",
		Long:    b.String(),
		Example: "  ledgerd start --home ./node || echo \"ended with $?\"",
	}
}
