package main

import (
	"context"

	"ledgerd/apps"
)

// parts lets a vote be a part of an atomic commit. The request is an option, such as "tea".
var parts = &apps.PartKind{
	Make: func(_ context.Context, _ apps.App, _ apps.Log, request []byte) ([]byte, error) {
		var option string
		err := apps.DecodeRequest(request, &option)
		return []byte(option), err
	},
}
