package specs

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps/counter"
	"ledgerd/apps/kv/etcd"
	"ledgerd/apps/sql"
	"ledgerd/apps/sql/functions"
	zookeeper "ledgerd/apps/zookeeper/server"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/node/config"
)

// Apps returns the applications of this program, by ascending name, with the settings of a node. A
// new application needs a line here, and nothing else outside of its package, unless it has
// settings.
func Apps(c *config.Config) []view.AppKind {
	kv := etcd.Options{
		Quota: int64(c.KV.Quota), CommitInterval: c.KV.CommitInterval, ProgressInterval: c.KV.ProgressInterval,
		MaxClientStreams: c.KV.MaxClientStreams,
		MaxClientWatches: c.KV.MaxClientWatches, MaxClientBytes: int(c.KV.MaxClientBytes),
	}
	zk := zookeeper.Options{
		SuperDigest: c.ZooKeeper.SuperDigest, MinTimeout: c.ZooKeeper.MinTimeout, MaxTimeout: c.ZooKeeper.MaxTimeout,
		MaxRequest:  int(c.ZooKeeper.MaxRequest),
		MaxSessions: c.ZooKeeper.MaxSessions, MaxWatches: c.ZooKeeper.MaxWatches, MaxRate: c.ZooKeeper.MaxRate,
	}
	return []view.AppKind{counter.Kind(), etcd.Kind(kv), ledger.Kind(), sql.Kind(functions.Register), zookeeper.Kind(zk)}
}

var apps = Apps(config.Default())

// App returns the application with a name. The error is a consensus.ErrInvalid that lists those
// that there are.
func App(name string) (view.AppKind, error) {
	var names []string
	for _, k := range apps {
		if k.Name == name {
			return k, nil
		}
		names = append(names, k.Name)
	}
	return view.AppKind{}, fmt.Errorf("%w: this program has no application %q; it has %s", consensus.ErrInvalid, name, strings.Join(names, ", "))
}

func validateApps(s consensus.Spec) error {
	var errs []error
	if _, there := s.Apps[ledger.App]; !there {
		errs = append(errs, fmt.Errorf("%w: the ledger is missing among the applications", consensus.ErrInvalid))
	}
	for _, name := range slices.Sorted(maps.Keys(s.Apps)) {
		kind, err := App(name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		check := kind.ValidateParams
		if check == nil {
			check = func(raw []byte) error { return view.CheckParams(name, raw, nil) }
		}
		errs = append(errs, check(s.Apps[name]))
	}
	return errors.Join(errs...)
}
