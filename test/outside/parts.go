package main

import (
	"context"

	"ledgerd/consensus/view"
)

// parts lets a vote be a part of an atomic commit. The request is an option, such as "tea".
var parts = &view.PartKind{
	Make: func(_ context.Context, _ view.App, _ *view.Player, request []byte) ([]byte, error) {
		var option string
		err := view.DecodeRequest(request, &option)
		return []byte(option), err
	},
}
