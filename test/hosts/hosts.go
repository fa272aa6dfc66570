// Package hosts starts the systems on which a hosted log runs: Debian's ZooKeeper and PostgreSQL, and
// SeaweedFS from conda-forge. They listen on loopback, demand a login, and end with the test. The tests
// of this package run the drivers on them.
package hosts

import (
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
)

// The login that may write to each host.
const user, password = "ledgerd", "secret-of-the-host"

// A Host is a running system, with what a node needs to use it.
type Host struct {
	Driver  hosted.Driver     // Driver.Name is the engine
	Address string            // the parameter "address"
	Params  map[string]string // the further parameters
	engine.Login
	Servers
}

// Servers controls the processes of a backing store. Call its methods on the test's goroutine.
type Servers interface {
	// KillLeader kills the server that accepts writes. Another server takes over, if there is one.
	KillLeader()
	// Pause stops that server with SIGSTOP, until Resume.
	Pause()
	Resume()
	// Isolate takes the other servers away from that server, which goes on serving its clients.
	// ZooKeeper's followers pause until Resume, and PostgreSQL's standby is promoted.
	Isolate()
	// Restart kills all servers, and returns when they serve again. A deposed PostgreSQL stays down.
	Restart()
	// Bytes returns the size of the stored frames.
	Bytes() int64
}

// Target returns a sequence on the backing store.
func (h *Host) Target(name string) hosted.Target {
	return hosted.Target{Address: h.Address, Params: h.Params, Name: name, Login: h.Login}
}

func newHost(d hosted.Driver, address string, s Servers) *Host {
	return &Host{Driver: d, Address: address, Params: map[string]string{}, Login: engine.Login{User: user, Password: password}, Servers: s}
}
