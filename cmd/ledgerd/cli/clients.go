package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps/kit/access"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

const rightsHelp = `A RIGHT is APP:read, APP:write or APP:admin, where each includes the previous ones, or APP:raw for the payloads in the
log. APP is an application, log, metrics, access, or * for all. rpc:NAMESPACE and rpc:METHOD allow only these parts of
JSON-RPC. The NAME anonymous stands for everybody who shows no proof to this node. If an application has resources,
APP:LEVEL:KIND/NAME and APP:LEVEL:KIND/PREFIX* allow only these, as in 'topics:write:topic/billing.*'. The policy of
its organisation bounds every client; ` + "`ledgerd clients whoami`" + ` shows the rights that remain.`

func (c Console) clients() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "clients",
		Short: "Manage the names, rights and credentials of clients",
		Long: `Each organisation manages its clients at its members, within what the administrators allow it. A change holds at all
nodes at once, also on open connections. The network needs the application access.

` + rightsHelp,
		Example: `  ledgerd clients add wallet ledger:write --home ./node
  ledgerd clients revoke wallet --home ./node`,
	}, c.changeClient(access.Add, &cobra.Command{
		Use:   "add NAME RIGHT...",
		Short: "Add a client, and print its token",
		Long: `The token also works as the client's password. It is printed only once. With the flags of another credential, the
client gets no token.

` + rightsHelp,
		Example: `  ledgerd clients add wallet ledger:write --valid 720h --home ./node
  ledgerd clients add kubernetes kv:write --new-cert kubernetes --home ./node`,
		Args: cobra.MinimumNArgs(2),
	}), c.changeClient(access.Set, &cobra.Command{
		Use:   "set NAME [RIGHT...]",
		Short: "Replace the rights of a client, or add and drop credentials",
		Long:  "A client that loses a right or its credential loses its connections.\n\n" + rightsHelp,
		Example: `  ledgerd clients set wallet ledger:read --home ./node
  ledgerd clients set wallet --new-token --drop token-1f0c93ab --home ./node`,
		Args: cobra.MinimumNArgs(1),
	}), c.changeClient(access.Revoke, &cobra.Command{
		Use:     "revoke NAME",
		Short:   "Take all rights and credentials of a client, and close its connections",
		Example: "  ledgerd clients revoke wallet --home ./node",
		Args:    cobra.ExactArgs(1),
	}), asking(c, &cobra.Command{
		Use:     "list",
		Short:   "List the clients of all organisations",
		Example: "  ledgerd clients list --home ./node",
	}, logapi.Client.Clients, printClients), asking(c, &cobra.Command{
		Use:     "whoami",
		Short:   "Show the name and the rights that a node gives to a token or a certificate",
		Example: `  ledgerd clients whoami --rpc https://10.0.0.1:8545 --tls-ca ca.pem --token "$TOKEN"`,
	}, logapi.Client.Whoami, func(w io.Writer, info logapi.ClientInfo) { fmt.Fprintln(w, info.Name, info.Rights) }))
}

// changeFlags describe a change of a client.
type changeFlags struct {
	RPCFlags
	logapi.ClientChange
	issuer                           access.Issuer
	passwordFile, certFile, keysFile string
	newCert                          string // the paths without .crt and .key
	valid                            time.Duration
}

func (c Console) changeClient(op access.Op, cmd *cobra.Command) *cobra.Command {
	f, flags := changeFlags{ClientChange: logapi.ClientChange{Op: op}}, cmd.Flags()
	if f.Add(cmd); op != access.Revoke {
		flags.BoolVar(&f.Token, "new-token", false, "make a token and print it")
		flags.StringVar(&f.newCert, "new-cert", "", "make a certificate and its key in `PATH`.crt and PATH.key")
		flags.StringVar(&f.certFile, "cert", "", "`FILE` with the client's certificate or its authority, in PEM; the common name must be NAME")
		flags.StringVar(&f.passwordFile, "password-file", "", "`FILE` with a password, such as /dev/stdin")
		flags.BoolVar(&f.DigestMD5, "digest-md5", false, "let the password work for ZooKeeper's SASL and digest ACLs, whose weak hashes make guessing cheap")
		flags.StringVar(&f.issuer.URL, "issuer", "", "accept JSON Web Tokens with this `URL` in the claim iss")
		flags.StringVar(&f.keysFile, "issuer-keys", "", "`FILE` with the issuer's JWK Set")
		flags.StringVar(&f.issuer.Audience, "audience", "", "`VALUE` of the claim aud in the issuer's tokens")
		flags.StringVar(&f.issuer.Subject, "subject", "", "`VALUE` of the claim sub in the issuer's tokens; default: NAME")
		flags.BoolVar(&f.AnyNode, "any-node", false, "let the new token, password or issuer work at the nodes of other organisations, which can then pose as the client")
		flags.DurationVar(&f.valid, "valid", 0, "`TIME` until the new credentials expire; default: never")
		flags.StringToStringVar(&f.Limits, "limit", nil, "`PORT.NAME=VALUE`, such as kv.quota=1GiB, topics.rate=1MiB, rpc.max_connections=50 or sql.timeout=10s; an empty value removes the limit")
	}
	if op == access.Set {
		flags.StringSliceVar(&f.Drop, "drop", nil, "remove the credential with this `ID`")
	}
	return Printing(c, cmd, f.run, func(w io.Writer, info logapi.ClientInfo) {
		if info.Token != "" {
			fmt.Fprintln(w, info.Token) // alone, for scripts
		} else {
			printClients(w, []logapi.ClientInfo{info})
		}
	})
}

func (f *changeFlags) run(ctx context.Context, args []string) (info logapi.ClientInfo, err error) {
	f.Name, f.Rights = args[0], strings.Join(args[1:], ",")
	if err := cmp.Or(f.readFiles(), f.complete()); err != nil {
		return info, UsageError(err)
	}
	client, err := f.dial()
	if err != nil {
		return info, err
	}
	defer client.Close()
	if f.newCert == "" {
		return client.ChangeClient(ctx, f.ClientChange)
	}
	if _, err := client.Whoami(ctx); err != nil { // before any file exists
		return info, err
	}
	if err := f.writeCertificate(); err != nil {
		return info, err
	}
	if info, err = client.ChangeClient(ctx, f.ClientChange); errors.As(err, new(*jsonrpc.Error)) {
		err = errors.Join(err, os.Remove(f.newCert+".crt"), os.Remove(f.newCert+".key"))
	}
	return info, err
}

func (f *changeFlags) readFiles() error {
	for into, path := range map[*string]string{&f.Password: f.passwordFile, &f.Certificate: f.certFile, &f.issuer.Keys: f.keysFile} {
		if path == "" {
			continue
		}
		content, err := os.ReadFile(path)
		if *into = strings.TrimRight(string(content), "\r\n"); *into == "" {
			return cmp.Or(err, fmt.Errorf("%s is empty", path))
		}
	}
	return nil
}

// complete adds the defaults, and refuses flags without an effect.
func (f *changeFlags) complete() error {
	if f.issuer != (access.Issuer{}) {
		f.Issuer, f.issuer.Subject = &f.issuer, cmp.Or(f.issuer.Subject, f.Name)
	}
	proves := f.Token || f.Issuer != nil || f.Password+f.Certificate+f.newCert != ""
	if name, _, _ := strings.Cut(f.Name, "@"); f.Op == access.Add && !proves && name != access.Anonymous {
		f.Token, proves = true, true
	}
	switch {
	case f.valid < 0 || f.valid > 0 && !proves:
		return errors.New("--valid needs a positive time and a new credential")
	case f.DigestMD5 && f.Password == "":
		return errors.New("--digest-md5 needs --password-file; a token works without it")
	case f.AnyNode && !f.Token && f.Issuer == nil && f.Password == "":
		return errors.New("--any-node needs a new token, password or issuer; a certificate works at any node without it")
	case f.newCert != "" && f.Certificate != "":
		return errors.New("use either --cert or --new-cert")
	case f.Op == access.Set && !proves && len(f.Rights)+len(f.Drop)+len(f.Limits) == 0:
		return errors.New("no changes given: name rights, or use a flag such as --new-token")
	case f.valid > 0:
		f.Expires = time.Now().Add(f.valid).Unix() + 1
	}
	_, err := access.ParseRights(f.Rights)
	return err
}

func (f *changeFlags) writeCertificate() error {
	for _, path := range []string{f.newCert + ".crt", f.newCert + ".key"} {
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%w %s: it exists", home.ErrCannotCreate, path)
		}
	}
	certificate, key, err := access.NewCertificate(f.Name)
	if err != nil {
		return err
	}
	f.Certificate = string(certificate)
	return cmp.Or(home.WriteFile(f.newCert+".key", key, 0o600), home.WriteFile(f.newCert+".crt", certificate, 0o644))
}

func printClients(w io.Writer, all []logapi.ClientInfo) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "NAME\tOWNER\tRIGHTS\tCREDENTIALS AND LIMITS")
	for _, c := range all {
		var details []string
		for _, credential := range c.Credentials {
			if credential.Expires != 0 {
				credential.ID += " until " + time.Unix(credential.Expires, 0).UTC().Format(time.RFC3339)
			}
			if credential.AnyNode {
				credential.ID += " at any node"
			}
			details = append(details, credential.ID)
		}
		for _, name := range slices.Sorted(maps.Keys(c.Limits)) {
			details = append(details, name+"="+c.Limits[name])
		}
		if c.Revoked {
			c.Rights = "revoked"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", c.Name, cmp.Or(c.Organisation, c.Member, "-"), c.Rights, cmp.Or(strings.Join(details, ", "), "-"))
	}
}
