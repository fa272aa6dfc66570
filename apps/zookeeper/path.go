package zookeeper

import (
	"iter"
	"strings"
)

// The nodes of an empty tree. They cannot be deleted.
const (
	root       = "/"
	system     = "/zookeeper"
	quotas     = "/zookeeper/quota"
	ConfigNode = "/zookeeper/config"
)

func isSpecial(path string) bool {
	return path == root || path == system || path == quotas || path == ConfigNode
}

// split returns the path of the parent, "" for a node below the root, and the node's name. ok is
// false if there is no slash, or a null character.
func split(path string) (parent, name string, ok bool) {
	parent, name, ok = strings.CutLast(path, "/")
	if !ok || strings.IndexByte(path, 0) >= 0 {
		return "", "", false
	}
	return parent, name, true
}

// orRoot returns the path of a node for a parent that split has returned.
func orRoot(parent string) string {
	if parent == "" {
		return root
	}
	return parent
}

// validPath reports whether a node may have this path. The rules come from ZooKeeper's
// PathUtils.validatePath, with limits of length and depth.
func validPath(path string) bool {
	if path == root {
		return true
	}
	if !strings.HasPrefix(path, "/") || strings.HasSuffix(path, "/") || len(path) > maxPathBytes || strings.Count(path, "/") > maxDepth {
		return false
	}
	for name := range strings.SplitSeq(path[1:], "/") {
		if name == "" || name == "." || name == ".." {
			return false
		}
	}
	for _, c := range path {
		switch {
		case c <= 0x1f, c >= 0x7f && c <= 0x9f, c >= 0xd800 && c <= 0xf8ff, c >= 0xfff0:
			return false
		}
	}
	return true
}

// ancestors returns the paths above a path, beginning with the root.
func ancestors(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := range len(path) - 1 {
			if path[i] == '/' && !yield(orRoot(path[:i])) {
				return
			}
		}
	}
}
