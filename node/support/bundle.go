package support

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"

	"ledgerd/node"
	"ledgerd/node/doctor"
	"ledgerd/rpc/logapi"
)

// Sources say where the parts of a bundle come from.
type Sources struct {
	node.Options       // with Program, Home, Genesis and Config
	Invalid      error // of loading them. With one, the bundle has only the version and the messages
	Build        any   // describes the program, in JSON
	// Ask asks the running node. It is nil for a log server.
	Ask doctor.Ask
	// Examine returns the findings that the program adds to those of package doctor. It may be nil. Their texts may quote
	// an application, so the bundle has only their levels and their advice.
	Examine func(context.Context) doctor.Report
	// Get returns the page at a path of the operator's port.
	Get func(ctx context.Context, path string) ([]byte, error)
}

// ProfileTime is the time for which a bundle samples the CPU.
const ProfileTime = 5 * time.Second

const metricsPath = "/metrics"

// A part is one file of a bundle.
type part struct {
	name   string
	gather func(context.Context) ([]byte, error)
}

func (s Sources) parts() []part {
	parts := []part{
		{"version.json", func(context.Context) ([]byte, error) { return json.MarshalIndent(s.Build, "", "  ") }},
		{"messages.jsonl", func(context.Context) ([]byte, error) { return readMessages(s.Home) }},
	}
	if s.Invalid != nil { // the default ports may belong to another node
		return append(parts, part{"the settings, and all parts that need them", func(context.Context) ([]byte, error) { return nil, s.Invalid }})
	}
	var silence error // a node that hangs costs one timeout
	page := func(path string) func(context.Context) ([]byte, error) {
		return func(ctx context.Context) ([]byte, error) {
			if silence != nil {
				return nil, silence
			}
			text, err := s.Get(ctx, path)
			if path == metricsPath { // one collector may hang alone
				return redactMetrics(text), err
			} else if errors.Is(err, context.DeadlineExceeded) {
				silence = err
			}
			return text, err
		}
	}
	parts = append(parts,
		part{"settings.toml", s.settings},
		part{"goroutine.pprof", page("/debug/pprof/goroutine")},
		part{"metrics.txt", page(metricsPath)},
		part{"heap.pprof", page("/debug/pprof/heap")},
		part{"cpu.pprof", page(fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", ProfileTime.Seconds()))},
	)
	if s.Ask != nil {
		parts = append(parts, part{"status.json", s.status}, part{"doctor.json", s.doctor})
	}
	return parts
}

// Write writes a bundle as a ZIP archive. It returns the error of each part that it lacks, which may have a secret. err is an
// error of w or of ctx.
func Write(ctx context.Context, w io.Writer, s Sources) (lacks []error, err error) {
	archive := zip.NewWriter(w)
	add := func(name string, content []byte) error {
		file, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Now()})
		if err == nil {
			_, err = file.Write(content)
		}
		return err
	}
	var missing []byte
	for _, p := range s.parts() {
		content, err := p.gather(ctx)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		} else if err != nil {
			lacks, missing = append(lacks, fmt.Errorf("%s: %w", p.name, err)), fmt.Appendf(missing, "%s: %s\n", p.name, causeOf(err))
		} else if err := add(p.name, content); err != nil {
			return nil, err
		}
	}
	if missing != nil {
		err = add("missing.txt", missing)
	}
	return lacks, errors.Join(err, archive.Close())
}

// settings returns the settings that differ from their defaults. Config.TOML leaves out the tables [[host]].
func (s Sources) settings(context.Context) ([]byte, error) {
	sections, err := s.mapSettings(redactSetting)
	if err != nil {
		return nil, err
	}
	return toml.Marshal(sections)
}

func (s Sources) mapSettings(f func(key, value string) string) (any, error) {
	var sections map[string]any
	err := toml.Unmarshal(s.Config.TOML(), &sections)
	return mapTexts("", sections, f), err
}

// ask is Sources.Ask without the texts of applications: the reasons of their failures, their notices, and the parameters
// that are neither numbers nor switches, because a policy has the names of keys and topics.
func (s Sources) ask(ctx context.Context) (doctor.Answer, error) {
	a, err := s.Ask(ctx)
	hide := func(text *string) {
		if *text != "" {
			*text = withheld
		}
	}
	for i := range a.Status.Apps {
		app := &a.Status.Apps[i]
		hide(&app.Problem)
		hide(&app.Notice)
		for name, value := range app.Params {
			if strings.ContainsAny(value, ":=,/ ") {
				app.Params[name] = withheld
			}
		}
	}
	for _, member := range slices.Concat(a.Progress.Members, a.Progress.Servers) {
		for i := range member.Apps {
			hide(&member.Apps[i].Problem)
		}
	}
	return a, err
}

func (s Sources) status(ctx context.Context) ([]byte, error) {
	a, err := s.ask(ctx)
	if err != nil {
		return nil, err
	}
	return s.scrubJSON(struct {
		logapi.Status
		Progress logapi.Positions `json:"progress"`
	}{a.Status, a.Progress})
}

func (s Sources) doctor(ctx context.Context) ([]byte, error) {
	report := doctor.Examine(ctx, s.Options, nil, s.ask)
	if s.Examine != nil {
		for _, f := range s.Examine(ctx) {
			f.Text = withheld
			report = append(report, f)
		}
	}
	for i, f := range report {
		if f.Check == "policy" {
			report[i].Text = withheld
		}
	}
	return s.scrubJSON(report)
}

// scrubJSON returns the JSON of a value, with each text scrubbed. A text may also repeat a setting that the bundle withholds.
func (s Sources) scrubJSON(value any) ([]byte, error) {
	var pairs []string
	if _, err := s.mapSettings(func(key, value string) string {
		if safe := redactSetting(key, value); safe != value {
			pairs = append(pairs, value, safe)
		}
		return value
	}); err != nil {
		return nil, err
	}
	settings := strings.NewReplacer(pairs...)
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	var tree any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		return nil, err
	}
	return json.MarshalIndent(mapTexts("", tree, func(_, text string) string { return scrub(settings.Replace(text)) }), "", "  ")
}
