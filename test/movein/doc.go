// Package movein moves real programs from Debian's etcd and ZooKeeper to ledgerd: Kubernetes' API
// server with kubectl, and Vault. The tests run the commands of docs/kv.md and docs/zookeeper.md
// against three members with TLS and named clients. The same programs then work through an
// upgrade, as in docs/upgrade.md. `.ci/shard operations` runs the tests.
package movein
