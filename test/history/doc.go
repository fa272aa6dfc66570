// Package history tests closed files with real processes: in a bucket, behind a window, and after a join.
package history
