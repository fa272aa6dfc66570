// Package movein moves real programs from Debian's etcd and ZooKeeper to ledgerd: Kubernetes' API
// server with kubectl, and Vault. The tests run the commands of docs/kv.md and docs/zookeeper.md
// against three members with TLS and named clients. The same programs then work through the
// upgrade from release 1.0.0. `.ci/shard operations` runs the moves, and `.ci/shard upgrade` the upgrade.
package movein
