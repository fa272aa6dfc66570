package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/apps/kv/etcd"
	"ledgerd/cmd/ledgerd/cli"
)

func (c commands) kv() *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:     "kv",
		Short:   "Move data into the key-value store",
		Example: "  ledgerd kv import snapshot.db --endpoint http://127.0.0.1:2379",
	}, c.kvImport())
}

// kvFlags say how to connect to the store, with the names that etcdctl has.
type kvFlags struct {
	endpoint string
	user     string
	tls      transport.TLSInfo
}

func (c commands) kvImport() *cobra.Command {
	var f kvFlags
	cmd := cli.Printing(c.Console, &cobra.Command{
		Use:   "import FILE",
		Short: "Copy a snapshot of etcd into an empty key-value store",
		Long: `Copies the newest keys, the leases, and the users with their roles from FILE, which ` + "`etcdctl snapshot save`" + ` has made,
to the key-value store of a running network. The store must be empty, except for keys from an interrupted import of FILE.
Old revisions stay behind, and the leases are renewed until the import ends. If clients of etcd had to log in, they have
to afterwards, with the same passwords.

Revisions start again at 1, so a resumed watch silently misses changes. Stop all clients before the snapshot, and start them
anew after the import.`,
		Example: "  ledgerd kv import snapshot.db --endpoint http://127.0.0.1:2379",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, args []string) (done etcd.Imported, err error) {
		client, err := f.connect()
		if err != nil {
			return done, err
		}
		defer client.Close()
		bar := cli.NewProgress(c.Stderr, "importing")
		defer bar.End()
		return etcd.Import(ctx, client, args[0], func(done, all int) { bar.Set(uint64(done), uint64(all)) })
	}, func(w io.Writer, done etcd.Imported) {
		fmt.Fprintf(w, "keys    %d\nleases  %d\nusers   %d\nroles   %d\n", done.Keys, done.Leases, done.Users, done.Roles)
	})
	flags := cmd.Flags()
	flags.StringVar(&f.endpoint, "endpoint", "http://"+etcd.Kind().Port.Address, "`URL` of the store")
	flags.StringVar(&f.user, "user", "", "`NAME:PASSWORD`, if clients of the store have to log in")
	flags.StringVar(&f.tls.TrustedCAFile, "cacert", "", "`FILE` with the certificates that sign the store's")
	flags.StringVar(&f.tls.CertFile, "cert", "", "`FILE` with the client's certificate")
	flags.StringVar(&f.tls.KeyFile, "key", "", "`FILE` with the certificate's key")
	return cmd
}

func (f kvFlags) connect() (*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: []string{f.endpoint}, DialTimeout: 10 * time.Second, Logger: zap.NewNop()}
	if f.user != "" {
		name, password, ok := strings.Cut(f.user, ":")
		if !ok {
			return nil, cli.UsageError(errors.New("--user: want NAME:PASSWORD"))
		}
		config.Username, config.Password = name, password
	}
	if strings.HasPrefix(f.endpoint, "https://") {
		var err error
		if config.TLS, err = f.tls.ClientConfig(); err != nil {
			return nil, cli.UsageError(err)
		}
	}
	client, err := clientv3.New(config)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", f.endpoint, err)
	}
	return client, nil
}
