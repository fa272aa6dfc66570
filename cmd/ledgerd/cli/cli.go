package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net/url"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/card"
	"ledgerd/node/config"
	"ledgerd/node/doctor"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/testnet"
)

// signals ends the context at the first SIGINT or SIGTERM and the process at the second.
func signals(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	received := make(chan os.Signal, 2)
	signal.Notify(received, os.Interrupt, syscall.SIGTERM)
	go func() {
		select {
		case <-received:
			cancel()
		case <-ctx.Done():
			return
		}
		<-received
		os.Exit(int(ExitKilled))
	}()
	return ctx, func() { signal.Stop(received); cancel() }
}

// A Console is the environment of a command.
type Console struct {
	Program        node.Program
	Extensions     []Extension
	Stdout, Stderr io.Writer
	Getenv         func(string) string

	recorder slog.Handler // also gets the messages of a node; nil: none
}

// An Extension adds to the commands of a program. All fields are optional.
type Extension struct {
	// Commands adds commands or flags to the tree, or changes its texts.
	Commands func(c Console, root *cobra.Command)
	// Chain lets `init` and `testnet` make networks with a chain.
	Chain Chain
	// Offer returns a note for the founders of a network about something that its first segment lacks, or "".
	Offer func(consensus.Spec) string
	// OnLogger gets the logger of a node before the node opens, for the messages of libraries.
	OnLogger func(*slog.Logger)
	// Receipt verifies the receipt in a file with the policy in another, and returns a position of the log that
	// the receipt proves. It gives `backup verify` the flags --receipt and --policy.
	Receipt func(cmd *cobra.Command, receipt, policy string) (consensus.LSN, consensus.Digest, error)
	// NewHome may change the settings of a home that `init` or `start` is about to make, and add files to it. The
	// command prints the notes. A failed command may be repeated. g may still lack its administrator.
	NewHome func(c Console, cmd *cobra.Command, h home.Home, g *network.Genesis, settings *config.Config) (notes []string, err error)
	// Status returns further lines for `log status`, which has got s from the node.
	Status func(ctx context.Context, node logapi.Client, s logapi.Status) []request.Line
	// Examine returns further findings for `doctor`. opts has valid settings, and f asks the node if it runs.
	Examine func(ctx context.Context, c Console, opts node.Options, f *RPCFlags) doctor.Report
}

// A Chain makes the part of a genesis file that belongs to a blockchain. Package ledgercli has one.
type Chain interface {
	// Adopt completes a user's genesis file. If file is nil, it makes one with the chain id. consortium
	// asks for the defaults of `genesis` where the file is silent.
	Adopt(file []byte, chainID uint64, consortium bool) (Adopted, error)
	// Account returns the account whose key is in a file. It makes the file if that is missing.
	Account(keyFile string) (string, error)
	// Found returns the genesis file of a chain that only the founders' accounts may use.
	Found(chainID uint64, founders card.Founders) ([]byte, error)
	// Standing asks a node what an account may do on the chain now.
	Standing(ctx context.Context, node *jsonrpc.Client, account string) (Standing, error)
	// Testnet is a launch.Chain.
	Testnet(m testnet.Manifest, accountsFile string) (genesis []byte, err error)
	// Validate returns the problems of a whole genesis file.
	Validate(genesis []byte) error
}

// Standing is the result of Chain.Standing.
type Standing struct {
	Organisation string // that owns the account; "": none
	Permitted    bool   // it has any right
	Founder      bool   // it has the rights of a founder under 1.0: it may send, deploy, and administer the whole chain
}

// Adopted is the result of Chain.Adopt.
type Adopted struct {
	Genesis []byte
	ChainID *big.Int
	Notes   []string // what was changed
}

// chain returns the Chain of the extensions, or nil.
func (c Console) chain() Chain {
	for _, e := range c.Extensions {
		if e.Chain != nil {
			return e.Chain
		}
	}
	return nil
}

// Main runs the command line of this process, and ends the process with its exit code.
func Main(p node.Program, extensions ...Extension) {
	reapChildren()
	ctx, stop := signals(context.Background())
	code := Console{Program: p, Extensions: extensions, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv}.Run(ctx, os.Args[1:])
	stop()
	os.Exit(int(code))
}

// Run executes one command line and returns its exit code. It prints an error once.
func (c Console) Run(ctx context.Context, args []string) ExitCode {
	err := c.Program.Validate()
	if err == nil {
		root := c.Root()
		root.SetArgs(append([]string{}, args...)) // cobra takes nil for "look at os.Args"
		root.SetOut(c.Stdout)
		root.SetErr(c.Stderr)
		err = root.ExecuteContext(context.WithValue(ctx, consoleKey{}, c))
	}
	if errors.Is(err, consensus.ErrVersion) {
		err = fmt.Errorf("%w; nothing was changed: use the version of the program that the network runs", err)
	} else if _, request := errors.AsType[*url.Error](err); request && errors.Is(err, syscall.ECONNREFUSED) {
		err = fmt.Errorf("%w; nothing listens there, so check that the node runs", err)
	}
	if err != nil {
		text := hideSecrets(err.Error(), args...)
		fmt.Fprintf(c.Stderr, "%s: %s\n", c.Program.Name, strings.ReplaceAll(text, "`ledgerd ", "`"+c.Program.Name+" "))
	}
	return CodeOf(err)
}

// secretInURL matches the login in a URL, and the value of a parameter that is named like a secret.
var secretInURL = regexp.MustCompile(`(?i)((?:http|ws)s?://)[^"\s]*(@)|([?&][\w-]*(?:token|key|secret|password)=)[^&"\s]+`)

// malformedURL matches what an error of url.Parse quotes. Nothing tells which part of such a URL was meant as the password.
var malformedURL = regexp.MustCompile(`(parse "\w+://|": invalid (?:port|URL escape) ")(?:\\.|[^"])*`)

// afterHost captures the path and the query of a URL. longWord matches what may be a provider's key in them.
var afterHost, longWord = regexp.MustCompile(`(?i)(?:http|ws)s?://[^/?\s]*(\S*)`), regexp.MustCompile(`[\w-]{16,}`)

// hideSecrets replaces the secrets in the URLs of a text. Package net/http repeats URLs in its errors, and hides only passwords.
// Only the URLs in the command's arguments can have a key in their path; the long names of a bucket's objects stay.
func hideSecrets(text string, args ...string) string {
	for _, match := range afterHost.FindAllStringSubmatch(strings.Join(args, " "), -1) {
		for _, key := range longWord.FindAllString(match[1], -1) {
			text = strings.ReplaceAll(text, key, "…")
		}
	}
	return secretInURL.ReplaceAllString(malformedURL.ReplaceAllString(text, "$1…"), "$1$3…$2")
}

// A Task is the heading under which --help lists a command.
type Task string

// The tasks, in the order of the help.
const (
	TaskTry     Task = "Try it on one machine:"
	TaskSetUp   Task = "Set up a network:"
	TaskRun     Task = "Run a node:"
	TaskChange  Task = "Inspect and change a running network:"
	TaskProtect Task = "Back up, restore and verify:"
	TaskMigrate Task = "Migrate from another system:"
)

// Add adds commands for the task to the root command. A task without commands has no heading.
func (t Task) Add(root *cobra.Command, commands ...*cobra.Command) {
	for _, cmd := range commands {
		if cmd.GroupID = string(t); !root.ContainsGroup(cmd.GroupID) {
			root.AddGroup(&cobra.Group{ID: cmd.GroupID, Title: string(t)})
		}
		root.AddCommand(cmd)
	}
}

// Root returns the tree of commands.
func (c Console) Root() *cobra.Command {
	root := &cobra.Command{
		Use:   c.Program.Name,
		Short: "A node of a shared log, with the applications " + strings.Join(c.Program.Catalog().AppNames(), ", "),
		Example: `  ledgerd init --home ./node           # make the files of a node ...
  ledgerd start --home ./node          # ... and run it
  ledgerd testnet up --nodes 4         # run four nodes on this machine`,
		SilenceUsage:  true, // an error is one line, not a page of flags
		SilenceErrors: true, // Run prints it
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cmd.Help()
		},
	}
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok { // pflag does not mention the range
			err = fmt.Errorf("%w%s", err, map[string]string{"uint8": " up to 255", "uint16": " up to 65535", "uint32": " up to 4294967295"}[invalid.GetFlag().Value.Type()])
		}
		return usageError{fmt.Errorf("%w; see `%s --help`", err, cmd.CommandPath())}
	})
	root.CompletionOptions.HiddenDefaultCmd = true
	TaskTry.Add(root, c.testnet())
	TaskSetUp.Add(root, c.init(), c.card(), c.authority(), c.genesis(), c.keys())
	TaskRun.Add(root, c.start(), c.logServer(), c.doctor(), c.mayStop(), c.supportBundle())
	TaskChange.Add(root, c.log(), c.requests(), c.organisations(), c.clients())
	TaskProtect.Add(root, c.backup(), c.restore(), c.snapshot(), c.verify(), c.audit())
	root.AddCommand(c.version(), exitCodesTopic())
	for _, e := range c.Extensions {
		if e.Commands != nil {
			e.Commands(c, root)
		}
	}
	TaskMigrate.Add(root, c.imports()...)
	asUsage(root)
	rename(root, strings.NewReplacer("ledgerd ", c.Program.Name+" "))
	return root
}

// rename puts the name of the program into the help texts.
func rename(cmd *cobra.Command, r *strings.Replacer) {
	cmd.Long, cmd.Example = r.Replace(cmd.Long), r.Replace(cmd.Example)
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Usage = r.Replace(f.Usage) })
	for _, sub := range cmd.Commands() {
		rename(sub, r)
	}
}

// asUsage turns errors about arguments into usage errors. A command group prints its help if no
// subcommand is given, and refuses unknown subcommands.
func asUsage(cmd *cobra.Command) {
	if cmd.HasSubCommands() && !cmd.Runnable() {
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	check := cmd.Args
	if check == nil {
		check = cobra.NoArgs
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return usageError{fmt.Errorf("%w; see `%s --help`", err, cmd.CommandPath())}
		}
		return nil
	}
	for _, sub := range cmd.Commands() {
		asUsage(sub)
	}
}

// usageError is a mistake in the command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// UsageError marks err as a mistake in the command line (ExitUsage).
func UsageError(err error) error { return usageError{err} }

// Usagef returns a UsageError with a formatted text.
func Usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// Print writes v to stdout as indented JSON, or calls text.
func (c Console) Print(asJSON bool, v any, text func(io.Writer)) error {
	if !asJSON {
		text(c.Stdout)
		return nil
	}
	encoder := json.NewEncoder(c.Stdout)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	return encoder.Encode(v)
}

// Printing makes cmd call run, and print its result with text. It adds the flag --json, which prints
// the result as JSON instead.
func Printing[T any](c Console, cmd *cobra.Command, run func(ctx context.Context, args []string) (T, error), text func(io.Writer, T)) *cobra.Command {
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		v, err := run(cmd.Context(), args)
		if err != nil {
			return err
		}
		return c.Print(*asJSON, v, func(w io.Writer) { text(w, v) })
	}
	return cmd
}

// Offline is Printing for a command that works on the home of a stopped node. It adds the flag --home.
func Offline[T any](c Console, cmd *cobra.Command, run func(ctx context.Context, opts node.Options, args []string) (T, error), text func(io.Writer, T)) *cobra.Command {
	var dir string
	homeFlag(Printing(c, cmd, func(ctx context.Context, args []string) (v T, err error) {
		opts, err := c.stoppedNode(dir)
		if err != nil {
			return v, err
		}
		return run(ctx, opts, args)
	}, text), &dir)
	return cmd
}

// Group returns cmd with its subcommands.
func Group(cmd *cobra.Command, subcommands ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(subcommands...)
	return cmd
}
