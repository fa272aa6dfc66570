// Command feed prints the kind of a node's first block event.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"ledgerd/rpc/feed/feedclient"
	"ledgerd/rpc/feed/protocol"
)

func main() {
	c, err := feedclient.New(os.Args[1:], feedclient.Options{Filters: []protocol.Filter{{Kind: protocol.KindBlock}}, Start: protocol.StartEarliest})
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(c.Run(context.Background(), func(_ context.Context, e feedclient.Event) error {
		fmt.Println(e.Kind)
		os.Exit(0)
		return nil
	}))
}
