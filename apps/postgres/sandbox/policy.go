package sandbox

import (
	"context"
	"fmt"
	"net"
)

// A Policy lists what a program may reach. A directory includes everything below it. A path in Read
// or Write grants nothing unless it exists when the program starts.
type Policy struct {
	Read  []string // files and directories
	Write []string // files and directories, which the program may read too

	// Sockets are the paths of Unix sockets, spelled as the program spells them.
	Sockets []string
	// Addresses are the HOST:PORT of TCP servers. A host name is resolved at each connection, and
	// also admits the machine's name servers.
	Addresses []string
	// Hold delays what the program sends to these servers, if it is not nil. The bytes leave after a
	// call that has begun after they were sent. An error ends the connection.
	Hold func(context.Context) error
	// Listeners is the number of sockets on which the program listens. Their addresses are not
	// checked, so the program must open them before it runs untrusted code.
	Listeners int
}

// callerFormat is the name of the broker's end of a Unix connection: a process id and a random text.
const callerFormat = "@sandbox-%d-%s"

// Caller returns the id of the confined process behind an accepted Unix connection. The result can
// be trusted only if the kernel reports this process as the connection's peer.
func Caller(conn net.Conn) (pid int, err error) {
	_, err = fmt.Sscanf(conn.RemoteAddr().String(), callerFormat, &pid, new(string))
	return pid, err
}
