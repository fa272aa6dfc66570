package memstate

import (
	"context"
	"encoding/json"
	"errors"

	"ledgerd/apps"
)

// Open is apps.Kind.Open for a machine without an HTTP interface. create is as in Kind.
func Open[M Machine](env apps.Env, create func(apps.Env) M) (apps.App, error) {
	a := &app[M]{env: env, create: create}
	if err := a.open(); err != nil {
		return nil, err
	}
	return a, nil
}

// Read calls read with the machine of an application that Open has returned. read must not change or
// keep the machine. Errors: consensus.ErrFailed, consensus.ErrClosed.
func Read[M Machine](opened apps.App, read func(M)) error {
	a := opened.(*app[M])
	return a.use(func() error {
		read(a.mu.machine)
		return nil
	})
}

// Propose sends a command through the log, and decodes the JSON of its result into value. If the
// machine refuses the command, the error has the refusal's text.
func Propose(ctx context.Context, p apps.Log, command []byte, value any) error {
	outcome, err := p.Propose(ctx, command)
	if refusal, refused := outcome.Result.(error); refused || err != nil {
		return errors.Join(err, refusal)
	}
	r := outcome.Result.(result)
	if err := r.refusal(); err != nil {
		return err
	}
	return json.Unmarshal(r.body, value)
}
