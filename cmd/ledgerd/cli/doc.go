// Package cli has the commands of a program on the shared log. They make homes, keys and networks,
// run a node, and show and reconfigure a log. A program's main calls [Main] with its engines and
// applications; docs/applications.md has an example.
//
// Each command has its own file, such as init.go and log.go. All commands follow these rules:
//
//  1. stdout has the result of the command: a `ready …` line, a table or JSON. The log messages of
//     a running node go to stderr, as text or JSON.
//  2. The exit code tells the kind of failure. exit.go has the table, and `ledgerd help exit-codes`
//     prints it.
//  3. The first SIGINT or SIGTERM stops a node cleanly with code 0. The second one ends it at once.
package cli
