package ethrpc

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/contracts"
	"ledgerd/node"
	"ledgerd/rpc/registry"
)

// openRegistry opens the registry of contracts, with the contracts of every genesis block and the
// contracts in Options.Artifacts.
func openRegistry(n node.Options, opts *Options) (*registry.Registry, error) {
	var files vfs.FS = vfs.NewMem()
	dir := "registry"
	if n.Home != "" {
		files, dir = vfs.Default, n.Home.RegistryDir()
	}
	settings := opts.RegistryOptions
	settings.Names = contracts.Names()
	r, err := registry.Open(files, dir, settings)
	if err != nil {
		return nil, err
	}
	for _, artifact := range contracts.Artifacts() {
		_, _, problem := r.AddFile(artifact)
		err = errors.Join(err, problem)
	}
	for _, dir := range opts.Artifacts {
		added, problem := r.AddDir(dir)
		err = errors.Join(err, problem)
		n.Logger.Info("registry of contracts", "folder", dir, "contracts", added)
	}
	return r, err
}
