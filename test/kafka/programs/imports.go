//go:build tools

// Package programs has the versions of the programs that judge the topics.
package programs

import _ "github.com/twmb/franz-go/pkg/kgo" // for its tests
