package config

import (
	"reflect"
	"strings"

	"ledgerd/rpc/listen"
)

// A Port is the part of a section that configures a port for clients.
type Port struct {
	Name string // of the section
	*listen.Options
	HTTP *listen.HTTPOptions // nil: the port does not speak HTTP
}

// Ports returns all ports for clients, also those that are switched off.
func (c *Config) Ports() []Port {
	return []Port{
		{"rpc", &c.RPC.Options, &c.RPC.HTTPOptions},
		{"metrics", &c.Metrics.Options, &c.Metrics.HTTPOptions},
		{"apps", &c.Apps.Options, &c.Apps.HTTPOptions},
		{"kv", &c.KV.Options, &c.KV.HTTPOptions},
		{"sql", &c.SQL.Options, nil},
		{"zookeeper", &c.ZooKeeper.Options, nil},
	}
}

// portKeys returns the rows of all ports, from the tags of their fields.
func (c *Config) portKeys() (keys []key) {
	for _, p := range c.Ports() {
		for _, options := range []reflect.Value{reflect.ValueOf(p.Options), reflect.ValueOf(p.HTTP)} {
			if options.IsNil() {
				continue
			}
			for field, value := range options.Elem().Fields() {
				if name, _, _ := strings.Cut(field.Tag.Get("setting"), ","); name != "" {
					keys = append(keys, key{p.Name + "." + name, value.Addr().Interface(), field.Tag.Get("doc")})
				}
			}
		}
	}
	return keys
}

// validatePorts checks the settings that decide who can reach the node (invariant 4).
func (c *Config) validatePorts(bad func(key, format string, args ...any)) {
	users := map[string]string{c.Peer.Listen: "peer"}
	for _, p := range c.Ports() {
		bad := func(key, format string, args ...any) { bad(p.Name+"."+key, format, args...) }
		switch p.Name {
		case "rpc":
			if p.Listen == "" {
				bad("listen", "is empty; write host:port, such as \"127.0.0.1:8545\"")
			}
			p.CheckWithAuth(bad, c.RPC.JWTSecret != "", "make a secret with `ledgerd keys jwt` and set rpc.jwt_secret to its file")
		case "sql":
			p.CheckWithAuth(bad, true, "")
			if public, err := listen.Reachable(p.Listen); err == nil && c.SQL.Roles == "" && (public || !c.SQL.TrustLocal) {
				bad("listen", "%s needs passwords; make a role with `ledgerd keys sql` and set sql.roles to its file", p.Listen)
			}
		default:
			p.CheckSettings(bad)
		}
		if p.HTTP != nil {
			p.HTTP.CheckSettings(bad)
		}
		if p.MaxConnections < 1 || p.MaxConnections > 100_000 {
			bad("max_connections", "must be between 1 and 100000, is %d", p.MaxConnections)
		}
		if p.MaxClientConnections < 0 || p.MaxClientConnections > 1_000_000 {
			bad("max_client_connections", "must be between 0 and 1000000, is %d", p.MaxClientConnections)
		}
		if other := users[p.Listen]; other != "" && p.Listen != "" && !strings.HasSuffix(p.Listen, ":0") {
			bad("listen", "%s is already used by %s.listen; use another port", p.Listen, other)
		}
		users[p.Listen] = p.Name
	}
}
