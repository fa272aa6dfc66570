package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/testnet/launch"
)

// An exitCode tells scripts and supervisors why the process ended. Most numbers are those of BSD's
// sysexits.h, which differ from the codes of the shell and of the Go runtime.
type exitCode int

const (
	exitOK          exitCode = 0
	exitError       exitCode = 1
	exitUsage       exitCode = 2
	exitData        exitCode = 65
	exitNotMember   exitCode = 67
	exitUnavailable exitCode = 69
	exitUnchanged   exitCode = 70
	exitCannotMake  exitCode = 73
	exitStorage     exitCode = 74
	exitInUse       exitCode = 75
	exitDivergence  exitCode = 76
	exitPermission  exitCode = 77
	exitMismatch    exitCode = 78
	exitCutOff      exitCode = 79
	exitEngine      exitCode = 80
	exitKilled      exitCode = 130
)

type exitRow struct {
	code    exitCode
	meaning string
	advice  string
	is      func(error) bool // nil: no error has this code
}

// exitCodes is the table of exit codes. The first row with a matching error wins, so more serious
// errors come first.
var exitCodes = []exitRow{
	{exitOK, "success; a node stopped cleanly", "", nil},
	{exitError, "any other error", "read the message", nil},
	{exitUsage, "a mistake in the command line or in config.toml; also a Go panic, with a stack on stderr", "correct it; a restart does not help", isUsage},
	{exitCutOff, "the log was recovered without this node, and the node has entries that are no longer part of it",
		"run `ledgerd log recover apply` with the recovery's files; it moves these entries to a file, and the node joins again", is(consensus.ErrCutOff)},
	{exitDivergence, "a repeated block got another hash, or the members agree on another history than this node's",
		"do not restart; keep the home, compare with other nodes, rebuild from the log", is(ledger.ErrDivergence, consensus.ErrDiverged)},
	{exitStorage, "a write or sync failed, or did not return in time (log.max_write)", "repair the disk (full, broken or hanging), then restart", isStorage},
	{exitEngine, "the engine that orders the log has failed; the message has the reason", "restart; if it fails again, keep the home and compare with other nodes",
		is(consensus.ErrEngineFailed)},
	{exitData, "stored data or a snapshot are corrupt; the message names the position", "do not restart; restore the home, or rebuild it from the log",
		is(consensus.ErrCorrupt, view.ErrLogBehind, snapshot.ErrBad, ledger.ErrBadSnapshot)},
	{exitMismatch, "the data or the other nodes belong to another chain than the genesis, the checkpoint or the flags",
		"use the home of this genesis; compare peer.checkpoint with `ledgerd log status` of a node that you trust",
		is(consensus.ErrWrongNetwork, consensus.ErrCheckpoint, errOtherChain, specs.ErrUnknownEngine)},
	{exitNotMember, "the node should order the log but is not a member: no member has its key, or its log is not the one that this member had",
		"use the member's own home; after the loss of the log, a reconfiguration admits the node under a new id", is(consensus.ErrNotMember)},
	{exitUnchanged, "the log was not reconfigured: the request was refused, another one was sealed first, or too few of the next members got ready",
		"nothing has changed; solve the problem in the message and ask again", is(errNotReconfigured)},
	{exitInUse, "another process uses the home", "stop the other process, or wait for it", is(home.ErrInUse, consensus.ErrLocked)},
	{exitPermission, "other users can read a file with a secret", "chmod 600; make a new secret if somebody may have read it", is(home.ErrTooOpen)},
	{exitCannotMake, "a file or folder cannot be made, or exists already", "check the path in the message", is(home.ErrCannotCreate, home.ErrExists, launch.ErrNotEmpty, snapshot.ErrExists)},
	{exitUnavailable, "the node cannot listen on an address, or another node does not answer", "check the address in the message", isUnavailable},
	{exitKilled, "a second signal ended the process during its clean stop", "restart; the node replays the end of the log", nil},
}

// errOtherChain means that a flag asks for another chain than the data directory holds.
var errOtherChain = errors.New("holds another chain")

// codeOf finds the exit code of an error.
func codeOf(err error) exitCode {
	if err == nil {
		return exitOK
	}
	var ended *launch.Ended
	if errors.As(err, &ended) && ended.Code > 0 {
		return exitCode(ended.Code) // `testnet up` ends with the code of the node, which is from this table
	}
	for _, row := range exitCodes {
		if row.is != nil && row.is(err) {
			return row.code
		}
	}
	return exitError
}

// is matches errors that wrap one of the targets.
func is(targets ...error) func(error) bool {
	return func(err error) bool {
		for _, target := range targets {
			if errors.Is(err, target) {
				return true
			}
		}
		return false
	}
}

func isUsage(err error) bool {
	var usage usageError
	var setting *config.Error
	return errors.As(err, &usage) || errors.As(err, &setting) || errors.Is(err, home.ErrNotHome) || errors.Is(err, launch.ErrNoNetwork)
}

func isStorage(err error) bool {
	for _, target := range []error{consensus.ErrFailed, syscall.EIO, syscall.ENOSPC, syscall.EDQUOT} {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

func isUnavailable(err error) bool {
	var operation *net.OpError
	return errors.Is(err, node.ErrListen) || errors.As(err, &operation) || os.IsTimeout(err)
}

// exitCodesTopic prints the table. It is a help topic, not a command.
func exitCodesTopic() *cobra.Command {
	var b strings.Builder
	b.WriteString("The exit codes of ledgerd, and what to do:\n\n")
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
