package node

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/contracts"
	"ledgerd/rpc/registry"
)

// openRegistry opens the registry of contracts, with the contracts of every genesis block and those
// of Options.Artifacts.
func (n *Node) openRegistry() (*registry.Registry, error) {
	var files vfs.FS = vfs.NewMem()
	dir := "registry"
	if n.opts.Home != "" {
		files, dir = vfs.Default, n.opts.Home.RegistryDir()
	}
	r, err := registry.Open(files, dir, registry.Options{MaxBytes: int64(n.opts.Config.Registry.Size), Solc: n.opts.Config.Registry.Solc, Names: contracts.Names()})
	if err != nil {
		return nil, err
	}
	for _, artifact := range contracts.Artifacts() {
		_, _, problem := r.AddFile(artifact)
		err = errors.Join(err, problem)
	}
	for _, folder := range n.opts.Artifacts {
		added, problem := r.AddFolder(folder)
		err = errors.Join(err, problem)
		n.opts.Logger.Info("registry of contracts", "folder", folder, "contracts", added)
	}
	return r, err
}
