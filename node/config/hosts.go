package config

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted/s3"
)

// hostTable is the name of the tables with the credentials for a backing store of the log.
const hostTable = "host"

const hostExample = `
# Credentials for a system that keeps the log (engines zookeeper, postgres and bucket) or the backup.
# Write one table for each. The node uses a table only if its address equals backup.url or the engine's
# parameter "address". For a bucket, user and password are the access key and the secret key.
# For temporary keys of a bucket, set credentials to "role", "profile" or "environment" instead.
# password_file replaces password. ca, cert and key are PEM files, and imply tls. SIGHUP reloads the tables.
# [[host]]
# address = "db.example.org:5432/ledgerd"
# user = "ledgerd"
# password = ""
# password_file = ""
# credentials = ""
# tls = false
# ca = ""
# cert = ""
# key = ""
`

// A host has the credentials for one address. No message may contain one of its values.
type host struct {
	address, user, password     string
	passwordFile, ca, cert, key string
	credentials                 string
	tls                         bool
}

// parseHosts reads the tables [[host]].
func (c *Config) parseHosts(value any, bad func(name, reason string)) {
	tables, ok := value.([]map[string]any)
	if !ok {
		bad(hostTable, "write [[host]], with two brackets, before the keys of each host")
	}
	c.hosts = nil
	for i, table := range tables {
		bad := func(key, reason string) { bad(fmt.Sprintf("%s[%d].%s", hostTable, i+1, key), reason) }
		var h host
		texts := map[string]*string{
			"address": &h.address, "user": &h.user, "password": &h.password, "password_file": &h.passwordFile,
			"ca": &h.ca, "cert": &h.cert, "key": &h.key, "credentials": &h.credentials,
		}
		for _, key := range slices.Sorted(maps.Keys(table)) {
			switch field := texts[key]; {
			case key == "tls":
				if h.tls, ok = table[key].(bool); !ok {
					bad(key, "want true or false")
				}
			case field == nil:
				bad(key, "unknown key"+suggest(key, slices.Sorted(maps.Keys(texts))))
			default:
				if *field, ok = table[key].(string); !ok {
					bad(key, "want a string")
				}
			}
		}
		switch err := s3.CheckCredentials(h.credentials); {
		case err != nil:
			bad("credentials", err.Error())
		case h.credentials != "" && (h.user != "" || s3.CheckAddress(h.address) != nil):
			bad("credentials", "it is only for a bucket, and replaces user and password")
		case h.address == "" || strings.ContainsAny(h.address, "@?= "):
			bad("address", `want the engine's parameter "address", without user, password or options`)
		case slices.ContainsFunc(c.hosts, func(other host) bool { return other.address == h.address }):
			bad("address", "an earlier table has the same address")
		case h.password != "" && h.passwordFile != "":
			bad("password_file", "set either password or password_file")
		case h.user == "" && h.password+h.passwordFile != "":
			bad("user", "a password needs a user")
		case (h.cert == "") != (h.key == ""):
			bad("cert", "set both cert and key, or neither")
		}
		c.hosts = append(c.hosts, h)
	}
}

// placeHosts makes the relative names of the hosts' files relative to a directory.
func (c *Config) placeHosts(dir string) {
	for i := range c.hosts {
		h := &c.hosts[i]
		for _, file := range []*string{&h.passwordFile, &h.ca, &h.cert, &h.key} {
			if *file != "" && !filepath.IsAbs(*file) {
				*file = filepath.Join(dir, *file)
			}
		}
	}
}

// HostSecrets returns the files with secrets for backing stores. own is the path of config.toml.
func (c *Config) HostSecrets(own string) (files []string) {
	for _, h := range c.hosts {
		if files = append(files, h.passwordFile, h.key); h.password != "" {
			files = append(files, own)
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return file == "" })
}

// Login implements engine.Env.Login with the tables of the last Reload. Each call reads the
// files again.
func (c *Config) Login(address string) (engine.Login, error) {
	hosts := c.Now().hosts
	for _, h := range hosts {
		if h.address == address {
			login, err := h.login()
			if err != nil {
				return engine.Login{}, fmt.Errorf("[[host]] in config.toml: %w", err)
			}
			return login, nil
		}
	}
	if len(hosts) > 0 {
		return engine.Login{}, fmt.Errorf("%w: each [[host]] in config.toml has another one; spell it exactly alike, "+
			"or add a table with only the address to connect without a login", consensus.ErrNoLogin)
	}
	return engine.Login{}, nil
}

func (h host) login() (engine.Login, error) {
	login := engine.Login{User: h.user, Password: h.password, Credentials: h.credentials}
	if h.passwordFile != "" {
		text, err := os.ReadFile(h.passwordFile)
		if err != nil {
			return login, fmt.Errorf("password_file: %w", err)
		}
		login.Password = strings.TrimRight(string(text), "\r\n")
	}
	if h.tls || h.ca != "" || h.cert != "" {
		login.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if h.ca != "" {
		text, err := os.ReadFile(h.ca)
		if err != nil {
			return login, fmt.Errorf("ca: %w", err)
		}
		if login.TLS.RootCAs = x509.NewCertPool(); !login.TLS.RootCAs.AppendCertsFromPEM(text) {
			return login, fmt.Errorf("ca: %s has no certificate in PEM", h.ca)
		}
	}
	if h.cert != "" {
		pair, err := tls.LoadX509KeyPair(h.cert, h.key)
		if err != nil {
			return login, fmt.Errorf("cert and key: %w", err)
		}
		login.TLS.Certificates = []tls.Certificate{pair}
	}
	return login, nil
}

// hasPassword reports whether a line of a file, counted from 1, may contain a password.
func hasPassword(data []byte, line int) bool {
	lines := strings.Split(string(data), "\n")
	return line >= 1 && line <= len(lines) && strings.Contains(lines[line-1], "password")
}
