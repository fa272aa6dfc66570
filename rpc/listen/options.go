package listen

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
)

// Options are the settings that the sections of all ports share.
type Options struct {
	Listen               string   `setting:"listen" doc:"Address for clients, as HOST:PORT; \"\" for none."`
	Public               bool     `setting:"public" doc:"Allows an address that other machines can reach without TLS. In a network without the application access, these machines may then read and write."`
	Cert                 string   `setting:"cert,file" doc:"File with the certificate for TLS, in PEM; \"\" for no TLS. A renewed file takes effect without a restart."`
	Key                  string   `setting:"key,file" doc:"File with the certificate's key, in PEM."`
	ClientCA             string   `setting:"client_ca,file" doc:"File with the authorities of the clients' certificates, in PEM. Each client then needs TLS and such a certificate. \"\" for none; the certificates of 'ledgerd clients' need none."`
	RequireTLS           bool     `setting:"require_tls" doc:"Refuses clients without TLS. Only protocols that negotiate TLS, such as PostgreSQL's, accept them on a port with a certificate."`
	MaxConnections       int      `setting:"max_connections" range:"1..100000" doc:"Maximum number of connections that have logged in or sent a request."`
	MaxClientConnections int      `setting:"max_client_connections" range:"0..1000000" doc:"Connections of one client (IP address), except from this machine; 0 for no limit."`
	Proxies              []string `setting:"proxies" doc:"IP addresses or networks of proxies that tell the node each client's address, by the PROXY protocol or in X-Forwarded-For. List no proxy that does neither."`

	// AnyPort takes a free port if the port of Listen is in use, as by a second development node.
	AnyPort bool
	// App is the application that the port serves, if it has only one (access.GateOptions).
	App string
}

// DefaultOptions returns the settings of a port that is switched off.
func DefaultOptions() Options { return Options{MaxConnections: 1024} }

// CheckSettings reports the invalid settings of a port.
func (o Options) CheckSettings(bad func(key, format string, args ...any)) {
	switch {
	case (o.Cert == "") != (o.Key == ""):
		bad("cert", "cert and key belong together; set both or none")
	case o.Cert == "" && o.ClientCA != "":
		bad("client_ca", "clients show certificates only with TLS; set cert and key")
	case o.Cert == "" && o.RequireTLS:
		bad("require_tls", "TLS needs a certificate; set cert and key")
	}
	if _, err := parseProxies(o.Proxies); err != nil {
		bad("proxies", "%v", err)
	}
	if o.Listen == "" {
		return
	}
	switch public, err := Reachable(o.Listen); {
	case err != nil:
		bad("listen", "%v", err)
	case public && o.Cert == "" && !o.Public:
		bad("listen", "other machines can reach %s without TLS; use a loopback address, set cert and key, or set public = true", o.Listen)
	}
}

// Reachable reports whether other machines can reach a listener on the address. Loopback addresses
// and the name "localhost" are private. Any other name counts as public, because its IP address may
// change.
func Reachable(address string) (bool, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return false, fmt.Errorf("%q is not an address; write host:port, such as \"127.0.0.1:8545\"", address)
	}
	if _, err := net.LookupPort("tcp", port); err != nil || port == "" {
		return false, fmt.Errorf("%q has no port between 0 and 65535", address)
	}
	if host == "localhost" {
		return false, nil
	}
	ip, err := netip.ParseAddr(host)
	return err != nil || !ip.IsLoopback(), nil
}

// HTTPOptions are the further settings of a port that speaks HTTP.
type HTTPOptions struct {
	Hosts []string `setting:"hosts" doc:"Host names that a request's Host header may have, besides IP addresses; \"*\" for all."`
	CORS  []string `setting:"cors" doc:"Origins of web pages that may call this port, such as \"https://app.example.org\"; \"*\" for all."`
}

// DefaultHTTPOptions allows the name localhost and no foreign pages.
func DefaultHTTPOptions() HTTPOptions { return HTTPOptions{Hosts: []string{"localhost"}} }

var (
	originForm = regexp.MustCompile(`^[a-z][a-z0-9+.-]*://[^/\s]+$`)
	hostForm   = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)
)

// CheckSettings reports malformed hosts and origins.
func (o HTTPOptions) CheckSettings(bad func(key, format string, args ...any)) {
	for _, origin := range o.CORS {
		if origin != "*" && !originForm.MatchString(origin) {
			bad("cors", "%q is not an origin; write scheme and host, such as \"https://app.example.org\"", origin)
		}
	}
	for _, host := range o.Hosts {
		if host != "*" && !hostForm.MatchString(host) {
			bad("hosts", "%q is not a host name; omit scheme and port", host)
		}
	}
}
