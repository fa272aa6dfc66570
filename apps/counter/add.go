package counter

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/consensus"
)

const (
	maxValue    = 1<<53 - 1 // JavaScript's numbers are exact up to here
	maxRequests = 1 << 16   // remembered at a time
)

var validName = regexp.MustCompile(`^[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}(@[a-z0-9-]{1,64})?$`)

// An add is the only command. It is JSON in the log.
type add struct {
	Name    string  `json:"name"`
	Add     uint64  `json:"add"`
	If      *uint64 `json:"if,omitempty"`      // the last number must be this one
	Request string  `json:"request,omitempty"` // a name for this add; repeated, it applies once
}

// A Result is what Apply returns for a command. It is the same on all nodes.
type Result struct {
	Value   uint64 `json:"value"`           // the last number now
	Refused string `json:"error,omitempty"` // why nothing was added; empty if it was
}

// check reports what is wrong with the command itself.
func (a add) check() error {
	switch {
	case !validName.MatchString(a.Name):
		return errors.New("a name has 1 to 64 letters, digits, dots, dashes and underscores, does not begin with a dot, and may end with @MEMBER")
	case a.Add == 0 || a.Add > maxValue:
		return fmt.Errorf("add must be from 1 to %d", uint64(maxValue))
	case len(a.Request) > 64:
		return errors.New("request must have at most 64 bytes")
	}
	return nil
}

// describe returns a line for people about a command.
func describe(command []byte) string {
	var a add
	if json.Unmarshal(command, &a) != nil || a.check() != nil {
		return "invalid command"
	}
	return fmt.Sprintf("add %d to %s", a.Add, a.Name)
}

// applyCommand performs one command, and returns a Result. The result depends only on the command and the store, so it is the
// same on all nodes. A faulty node may have put anything into the log, so applyCommand checks the command
// again.
func applyCommand(tx *diskstate.Tx, command apps.Command) any {
	var a add
	if len(command.Payload) > maxBody || json.Unmarshal(command.Payload, &a) != nil || a.check() != nil {
		return refuse(command, consensus.ErrInvalid, Result{Refused: "invalid command"})
	}
	request := sha256.Sum256(command.Payload)
	if a.Request != "" {
		if answer := tx.Get(requestPrefix + string(request[:])); answer != nil {
			return Result{Value: number(answer)}
		}
	}
	value := number(tx.Get(counterPrefix + a.Name))
	_, owner, owned := strings.Cut(a.Name, "@")
	switch {
	case owned && owner != command.Author:
		return refuse(command, access.ErrDenied, Result{Value: value, Refused: "only " + owner + " adds to this counter"})
	case a.If != nil && *a.If != value:
		return refuse(command, apps.ErrConflict, Result{Value: value, Refused: fmt.Sprintf("the last number is %d, not %d", value, *a.If)})
	case a.Add > maxValue-value:
		return refuse(command, consensus.ErrInvalid, Result{Value: value, Refused: fmt.Sprintf("the numbers end at %d", uint64(maxValue))})
	}
	value += a.Add
	tx.Set(counterPrefix+a.Name, bytes8(value))
	if a.Request != "" {
		remember(tx, request[:], value)
	}
	return Result{Value: value}
}

// remember stores the answer to a request in the place of the oldest one.
func remember(tx *diskstate.Tx, request []byte, value uint64) {
	requests := number(tx.Get(requestsKey))
	slot := recentPrefix + string(bytes8(requests%maxRequests))
	if oldest := tx.Get(slot); oldest != nil {
		tx.Set(requestPrefix+string(oldest), nil)
	}
	tx.Set(slot, request)
	tx.Set(requestPrefix+string(request), bytes8(value))
	tx.Set(requestsKey, bytes8(requests+1))
}
