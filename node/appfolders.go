package node

import (
	"fmt"
	"path/filepath"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// This file chooses the folder of an application's state. Its name says which log the state comes
// from, so a state of another one is never continued.

// appDir returns the directory of an application's state.
func (n *Node) appDir(chain []consensus.Segment, name string) string {
	return filepath.Join(n.at.apps, appFolder(name, consensus.FirstOf(chain, name), len(view.Skipped(chain, name))))
}

// appFolder returns the name of the folder for the state of an application that began at an LSN and
// passes over a number of records (view.SkipParam). An application that is removed and added again
// gets another folder.
func appFolder(name string, from consensus.LSN, skipped int) string {
	if skipped == 0 {
		return fmt.Sprintf("%s-%d", name, from)
	}
	return fmt.Sprintf("%s-%d-%d", name, from, skipped)
}

// adopt makes dir of the state from before the last skipped records, unless the state contains one
// of them. Then adopt deletes the state, and the application plays the log again.
func (n *Node) adopt(chain []consensus.Segment, name, dir string) error {
	skipped := view.Skipped(chain, name)
	if _, err := n.at.fs.Stat(dir); err == nil || len(skipped) == 0 {
		return nil
	}
	for i := range slices.Backward(skipped) {
		old := filepath.Join(n.at.apps, appFolder(name, consensus.FirstOf(chain, name), i))
		if _, err := n.at.fs.Stat(old); err != nil {
			continue
		}
		app, err := n.openApp(name, old)
		if err != nil {
			return err
		}
		anchor, _ := app.Anchor()
		applied := max(app.Applied(), anchor) // the state may hold a part of the next batch
		if err := app.Close(); err != nil {
			return err
		}
		if applied < slices.Min(skipped[i:]) {
			return n.at.fs.Rename(old, dir)
		}
		n.opts.Logger.Warn("the application has applied a record that is to be skipped; rebuilding its state", "app", name, "applied", uint64(applied))
		return n.at.fs.RemoveAll(old)
	}
	return nil
}

// openRestored opens a new application for the restore of a snapshot. data is the directory that
// will replace the node's data, chain the log's at the snapshot.
func (n *Node) openRestored(data, name string, chain []consensus.Segment) (view.App, error) {
	return n.openApp(name, filepath.Join(data, filepath.Base(n.at.apps), filepath.Base(n.appDir(chain, name))))
}
