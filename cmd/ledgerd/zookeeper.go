package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"ledgerd/apps/zookeeper/server"
	"ledgerd/cmd/ledgerd/cli"
)

func (c commands) zookeeper() *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:     "zookeeper",
		Short:   "Move data into the ZooKeeper tree",
		Example: "  ledgerd zookeeper import snapshot.1f --server 127.0.0.1:2181",
	}, c.zookeeperImport())
}

func (c commands) zookeeperImport() *cobra.Command {
	var address string
	var secure transport.TLSInfo
	cmd := cli.Printing(c.Console, &cobra.Command{
		Use:   "import FILE",
		Short: "Copy a snapshot of ZooKeeper into an empty tree",
		Long: `Copies the nodes from FILE, a snapshot.* in the folder version-2 of a ZooKeeper server, to the tree of a running network. The
tree must be empty. Data, ACLs, versions, times and the numbers of sequential nodes come over; ephemeral nodes stay behind.

The command reads no transaction log (log.*), so it silently omits all changes after FILE. A server's newest snapshot is
usually incomplete, also after a restart. Stop the ensemble, start a standalone server on a copy of the leader's snapshots
and logs, and import the snapshot that this server writes. docs/zookeeper.md has the steps.`,
		Example: "  ledgerd zookeeper import copy/version-2/snapshot.1f --server 127.0.0.1:2181",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, args []string) (done server.Imported, err error) {
		conn, err := dialZooKeeper(address, secure)
		if err != nil {
			return done, err
		}
		defer conn.Close()
		bar := cli.NewProgress(c.Stderr, "importing")
		defer bar.End()
		return server.Import(ctx, conn, args[0], func(done, all int) { bar.Set(uint64(done), uint64(all)) })
	}, func(w io.Writer, done server.Imported) {
		fmt.Fprintf(w, "nodes              %d\nskipped ephemerals %d\n", done.Nodes, done.Skipped)
	})
	flags := cmd.Flags()
	flags.StringVar(&address, "server", "127.0.0.1:2181", "`ADDRESS` of a node for clients of ZooKeeper")
	flags.StringVar(&secure.TrustedCAFile, "cacert", "", "`FILE` with the certificates that sign the node's, for TLS")
	flags.StringVar(&secure.CertFile, "cert", "", "`FILE` with the client's certificate")
	flags.StringVar(&secure.KeyFile, "key", "", "`FILE` with the certificate's key")
	return cmd
}

// dialZooKeeper connects to a node, with TLS if there is a file for it.
func dialZooKeeper(address string, secure transport.TLSInfo) (net.Conn, error) {
	if strings.Join([]string{secure.TrustedCAFile, secure.CertFile, secure.KeyFile}, "") == "" {
		return net.Dial("tcp", address)
	}
	config, err := secure.ClientConfig()
	if err != nil {
		return nil, cli.UsageError(err)
	}
	return tls.Dial("tcp", address, config)
}
