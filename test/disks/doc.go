// Package disks tests whole nodes on bad disks. Each node has a file system of its own, which a power cut
// stops without a flush. The tests then damage files, and no operator helps.
package disks
