package counter

import (
	"context"
	"encoding/json"
	"errors"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// makePart implements apps.PartKind.Make. The request is an add, such as {"name":"orders","if":7}.
func makePart(_ context.Context, _ apps.App, _ apps.Log, request []byte) ([]byte, error) {
	a := add{Add: 1}
	if err := apps.DecodeRequest(request, &a); err != nil {
		return nil, err
	}
	err := a.check()
	if a.Request != "" {
		err = errors.New("a part names no request, because the other parts would be repeated")
	}
	if err != nil {
		return nil, apps.Classify(consensus.ErrInvalid, err)
	}
	return json.Marshal(a)
}

// refuse returns the result of a command that adds nothing. Only an error refuses a part.
func refuse(c apps.Command, class error, r Result) any {
	if c.Vote != nil {
		return apps.Classify(class, errors.New(r.Refused))
	}
	return r
}
