package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// recordFile is committed. It has one line for each shard and each part of the soak that has run:
//
//	raft  caf7ab2c  2026-12-29T17:10Z  512  passed
const recordFile = ".ci/record"

const (
	recordHead = "# The last run of each shard: name, commit, end (UTC), seconds, result. .ci/shard and .ci/soak write this file.\n"
	timeLayout = "2006-01-02T15:04Z"
)

// A record has the last result of each part.
type record map[string]result

type result struct {
	commit string
	ended  time.Time
	took   time.Duration
	passed bool
}

func (r result) columns() string {
	verdict := "FAILED"
	if r.passed {
		verdict = "passed"
	}
	return fmt.Sprintf("%s\t%s\t%.0f\t%s", r.commit, r.ended.UTC().Format(timeLayout), r.took.Seconds(), verdict)
}

// readRecord reads a record. A missing file is an empty record.
func readRecord(file string) (record, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	all := record{}
	for i, line := range strings.Split(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		var r result
		var name, ended, verdict string
		var seconds int
		if _, err = fmt.Sscan(line, &name, &r.commit, &ended, &seconds, &verdict); err == nil {
			r.ended, err = time.Parse(timeLayout, ended)
		}
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, i+1, err)
		}
		r.took, r.passed = time.Duration(seconds)*time.Second, verdict == "passed"
		all[name] = r
	}
	return all, nil
}

// addToRecord adds results to a record. They replace the results of the same parts.
func addToRecord(file string, results record) error {
	all, err := readRecord(file)
	if err != nil {
		return err
	}
	maps.Copy(all, results)
	text := bytes.NewBufferString(recordHead)
	w := tabwriter.NewWriter(text, 20, 0, 2, ' ', 0) // fixed widths, so that a run changes one line
	for _, name := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintf(w, "%s\t%s\n", name, all[name].columns())
	}
	return errors.Join(w.Flush(), os.WriteFile(file, text.Bytes(), 0o644))
}

// mergeRecord adds the newer results of another checkout's record.
func mergeRecord(file string) error {
	other, err := readRecord(file)
	if err == nil && len(other) == 0 {
		err = fmt.Errorf("%s is missing, or has no results", file)
	}
	if err != nil {
		return err
	}
	own, err := readRecord(recordFile)
	if err != nil {
		return err
	}
	maps.DeleteFunc(other, func(name string, r result) bool { return !r.ended.After(own[name].ended) })
	return addToRecord(recordFile, other)
}
