// Package notary tests receipts on running nodes. The judges are programs that others have written: the
// verifiers of torchwood and of transparency-dev, torchwood's client for tiles, and its witness, which
// `make notary-programs` builds.
package notary
