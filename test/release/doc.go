// Package release tests the files of `make release` and of deploy/, by the commands of
// docs/install.md and deploy/README.md. It also installs the feed's clients, and runs the tour.
// `.ci/shard release` builds the release first. The tests need root, and install nothing on this
// machine: the package goes into a container, and the image runs in namespaces.
package release
