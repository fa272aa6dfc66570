package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"

	"ledgerd/ledger"
	"ledgerd/node"
)

// serve runs a node until ctx ends, for dev and start. It calls opened after the node has opened
// and before it serves requests. When the node has caught up, serve prints one line to stdout.
func (c console) serve(ctx context.Context, logger *slog.Logger, opts node.Options, opened func()) error {
	tuneCollector(opts.Config, c.getenv)
	if c.getenv("GOMEMLIMIT") == "" {
		defer keepBudget(opts.Config, logger)()
	}
	adoptLibraryLogs(logger, func(code exitCode) { os.Exit(int(code)) })
	version := readVersion()
	opts.Version = version.Version
	opts.Logger = logger
	opts.Fatal = die(logger)
	if !version.Cgo {
		logger.Warn("this binary was built without cgo: it recovers the senders of transactions three times slower")
	}
	told := sync.OnceFunc(opened)
	var line sync.Once
	for {
		err := c.serveOnce(ctx, logger, opts, told, &line)
		opts.Rejoin = nil
		var back *ledger.RollBack
		if !errors.As(err, &opts.Rejoin) && !errors.As(err, &back) {
			return err
		}
		if ctx.Err() != nil {
			return nil // the next start continues from here
		}
	}
}

// serveOnce opens a node and runs it until it ends. line makes sure that the ready line is printed
// only once.
func (c console) serveOnce(ctx context.Context, logger *slog.Logger, opts node.Options, opened func(), line *sync.Once) error {
	n, err := node.Open(ctx, opts)
	if err != nil {
		if isInterrupt(ctx, err) {
			return nil
		}
		return err
	}
	head := n.Ledger().CurrentHeader()
	logger.Info("node open", "version", opts.Version, "chainId", opts.Genesis.Config.ChainID, "engine", opts.Genesis.Network.Engine,
		"block", head.Number, "hash", head.Hash(), "lsn", uint64(n.Ledger().Applied()), "home", string(opts.Home))
	if url := n.Metrics(); url != "" {
		logger.Info("metrics", "url", url+"/metrics")
	}
	opened()
	err = n.Run(ctx, func() {
		address, others := dialable(n.Addr()), ""
		if url := n.KV(); url != "" {
			others = " kv=" + url
		}
		if url := n.SQL(); url != "" {
			others += " sql=" + url
		}
		if address := n.ZooKeeper(); address != "" {
			others += " zookeeper=" + address
		}
		rest := "://" + address
		if opts.Config.RPC.Cert != "" {
			rest = "s" + rest
		}
		line.Do(func() { fmt.Fprintf(c.stdout, "ready http=http%s ws=ws%s%s\n", rest, rest, others) })
	})
	if err != nil {
		return err
	}
	logger.Info("stopped")
	return nil
}

// dialable returns an address to connect to a listener. For a listener on all interfaces, it is the
// loopback address.
func dialable(a net.Addr) string {
	tcp, ok := a.(*net.TCPAddr)
	if !ok || !tcp.IP.IsUnspecified() {
		return a.String()
	}
	return net.JoinHostPort("127.0.0.1", fmt.Sprint(tcp.Port))
}
