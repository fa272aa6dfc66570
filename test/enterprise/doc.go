// Package enterprise tests that Java and Python programs work with their defaults: web3j, web3.py and
// Ape, on a development chain and behind a round-robin balancer. `make enterprise-programs` installs them.
package enterprise
