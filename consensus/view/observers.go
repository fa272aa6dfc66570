package view

import (
	"errors"
	"fmt"

	"ledgerd/consensus"
)

// ObserversParam is a parameter that every application has, unless it is Unbatched. With "read", the
// default, only members propose commands. With "write", observers do too.
//
// The node that accepts a command decides who its client is. So an observer that may write can act
// for any client. An Unbatched application does not trust that node, because its commands carry
// signatures.
const ObserversParam = "observers"

// ErrObserver means that this node is an observer, and the application takes commands only from
// members (ObserversParam). The command is not in the log.
var ErrObserver = errors.New("an observer only reads")

func checkObservers(value string) error {
	if value != "read" && value != "write" {
		return fmt.Errorf("want read or write, have %q", value)
	}
	return nil
}

// ObserversWrite returns an ErrObserver unless observers may propose to an application in the last
// segment of chain. The application is not Unbatched.
func ObserversWrite(chain []consensus.Segment, app string) error {
	if Params(chain, app, chain[len(chain)-1].Epoch)[ObserversParam] == "write" {
		return nil
	}
	return fmt.Errorf("%w: write at a member, or let the administrators set %s.%s=write", ErrObserver, app, ObserversParam)
}
