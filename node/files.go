package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/tiering"
	"ledgerd/rpc/logapi"
)

// This file connects the node with package tiering.

// openFiles opens the closed files of a locked home.
func (n *Node) openFiles() (err error) {
	n.files, err = tiering.Open(tiering.Options{
		Home: n.opts.Home, Genesis: n.opts.Genesis, Catalog: n.catalog, Config: n.opts.Config, Segments: n.segments,
		Running: func(name string) (apps.App, *apply.Applier) {
			if app, p := n.App(name); p != nil && p.Checked() && p.Problem() == nil {
				return app, p
			}
			return nil, nil
		},
		Repaired: n.opts.damage.CountRepair, Logger: n.opts.Logger.With("part", "files"), Registerer: n.registry,
	})
	if err == nil {
		n.onClose(n.files.Close)
	}
	return err
}

// readClosedFile implements logapi.Options.ReadFile.
func (n *Node) readClosedFile(ctx context.Context, app string, name filestore.Name, offset int64, p []byte) (size int, err error) {
	store, f := n.files.Store(app), filestore.File{Name: name, Size: filestore.MaxBytes}
	if store == nil {
		return 0, fmt.Errorf("%w: %.32q has no closed files", consensus.ErrInvalid, app)
	}
	if offset == 0 { // repairs a damaged file
		data, err := store.Load(ctx, f)
		return copy(p, data), err
	}
	err = store.Read(ctx, f, func(r *io.SectionReader) (err error) {
		if size, err = r.ReadAt(p, offset); errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	return size, err
}

// awaitFiles waits until enough members of a sealed request have all closed files, if it has changed the members.
func (r *reconfigurations) awaitFiles(ctx context.Context, q consensus.Request) error {
	same := func(a, b consensus.Member) bool { return a.ID == b.ID && a.NodeKey.Equal(b.NodeKey) }
	var lacks error
	var before []consensus.Status
	for pause := 20 * time.Millisecond; ; wait.Backoff(ctx, nil, &pause, time.Second) {
		segments := r.log.Segments()
		if len(segments) != int(q.Epoch) || r.peers == nil || slices.EqualFunc(segments[q.Epoch-2].Spec.Members, q.Spec.Members, same) {
			return nil
		}
		members := everMembers(segments[q.Epoch-2:])
		answers := r.askMembers(ctx, members)
		for i := range before {
			if !members[i].InSegment && answers[i].Health.Apps == nil { // it has its files also while it restarts
				answers[i] = before[i]
			}
		}
		if before = answers; ctx.Err() != nil {
			return errors.Join(lacks, ctx.Err())
		} else if lacks = lacksFiles(segments[q.Epoch-1], members, answers); lacks == nil {
			return nil
		}
	}
}

// lacksFiles returns an error unless enough members of a segment have all closed files, on their disks or in their
// backups. An application that has not reached the segment does not know its files yet. That matters only if
// some node reports files of it, so an application without files may have failed.
func lacksFiles(last consensus.Segment, members []logapi.MemberStatus, answers []consensus.Status) error {
	withFiles := make(map[string]bool)
	for _, s := range answers {
		for _, app := range s.Health.Apps {
			if last.Spec.Runs(app.Name) && hasFiles(app.Files) {
				withFiles[app.Name] = true
			}
		}
	}
	pruned := prunedByAll(members, answers)
	for i, s := range answers {
		for _, app := range s.Health.Apps {
			if pruned[app.Name] && !members[i].InSegment && hasFiles(app.Files) && app.Files.Pruned == 0 { // also if its backup is away now
				return fmt.Errorf("only %v, which leaves, has the whole history of %s; a member must still copy it, and must not prune it", members[i].Member, app.Name)
			}
		}
	}
	var reasons []string
	complete := last.Spec.SetOf(func(m consensus.Member) bool {
		i := slices.IndexFunc(members, func(s logapi.MemberStatus) bool { return s.InSegment && !s.Server && s.ID == m.ID })
		if i < 0 {
			return false
		}
		before, reports := len(reasons), answers[i].Health.Apps
		for name := range withFiles {
			switch at := slices.IndexFunc(reports, func(a consensus.AppHealth) bool { return a.Name == name }); {
			case at < 0 || reports[at].Problem != "" || reports[at].Applied+1 < last.Base:
				reasons = append(reasons, fmt.Sprintf("%v does not report the state of %s", m, name))
			case reports[at].Files.Missing > 0:
				reasons = append(reasons, fmt.Sprintf("%v must still copy %d MiB of %s, or reach them in its backup", m, (reports[at].Files.Missing-1)>>20+1, name))
			case reports[at].Files.Unverified > 0:
				reasons = append(reasons, fmt.Sprintf("%v must still verify the files of %s in its backup", m, name))
			}
		}
		return len(reasons) == before
	})
	if last.Spec.HoldsHistory(complete) {
		return nil
	}
	return errors.New(strings.Join(reasons, "; "))
}

func hasFiles(f consensus.FileHealth) bool {
	return max(f.Local, f.Evicted, f.Unverified, f.Missing) > 0
}

func whole(f consensus.FileHealth) bool {
	return hasFiles(f) && max(f.Unverified, f.Missing, f.Pruned) == 0
}

// prunedByAll returns the applications of which a present member has pruned files, and none has all.
func prunedByAll(members []logapi.MemberStatus, answers []consensus.Status) map[string]bool {
	pruned, kept := make(map[string]bool), make(map[string]bool)
	for i, s := range answers {
		for _, app := range s.Health.Apps {
			if members[i].InSegment {
				pruned[app.Name], kept[app.Name] = pruned[app.Name] || app.Files.Pruned > 0, kept[app.Name] || whole(app.Files)
			}
		}
	}
	maps.DeleteFunc(pruned, func(name string, some bool) bool { return !some || kept[name] })
	return pruned
}
