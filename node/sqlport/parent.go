package sqlport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/parent"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// parentTimeout bounds a call of the parent's node, whose own limits are shorter.
const parentTimeout = 10 * time.Second

func (s *service) hasParent() bool { return specs.Last(s.node.Log()).Runs(parent.App) }

// callParent calls a method at a node of the parent network. The application may be added or rebuilt at any time.
func (s *service) callParent(ctx context.Context, result any, method string, params ...any) error {
	app, _ := s.node.App(parent.App)
	if app == nil {
		return errors.New("the application parent does not run on this node")
	}
	ctx, cancel := context.WithTimeout(ctx, parentTimeout)
	defer cancel()
	node, err := app.(*parent.Link).Node(ctx)
	if err != nil {
		return err
	} else if err := node.Call(ctx, result, method, params...); err != nil {
		return fmt.Errorf("the parent network: %w", err)
	}
	return nil
}

// ParentNonce implements postgres.Embedded. An error without a class of its own is an apps.ErrStopped.
func (s *service) ParentNonce(ctx context.Context, address string) (uint64, error) {
	var nonce logapi.Quantity
	if err := s.callParent(ctx, &nonce, "children_getNonce", address); err != nil {
		return 0, apps.Classify(apps.ErrStopped, apps.Classify(logapi.CauseOf(err), err))
	}
	return uint64(nonce), nil
}
