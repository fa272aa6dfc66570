package parent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A Comparison lists the commits that only one of the two networks has, by ascending time.
type Comparison struct {
	Matched int `json:"matched"` // commits that both have
	// TooOld counts the commits that the other network no longer remembers.
	TooOld       int              `json:"tooOld"`
	OnlyInChild  []outcome.Commit `json:"onlyInChild"`  // with their LSNs in the child
	OnlyInParent []outcome.Commit `json:"onlyInParent"` // with their LSNs in the parent
	// Strangers is like OnlyInParent, for the senders that no commit of this child has had. Any member of the parent
	// can write a commit with the child's network id.
	Strangers []outcome.Commit `json:"strangers"`
	// Omitted counts the commits that these lists lack, because each has only its newest 10,000. Strangers has the newest 1,000
	// of each member of the parent, so that one member cannot hide the commits of another.
	Omitted int `json:"omitted"`
}

const maxListed, maxOfStranger = 10_000, 1000

// Compare compares the commits of both networks, while both run. It needs a quorum in each, and waits for the open
// commits. Errors: apps.ErrBusy during another call, those of apps.Log.Sync, and those of the parent's node.
func (l *Link) Compare(ctx context.Context, log apps.Log) (*Comparison, error) {
	if !l.comparing.TryLock() {
		return nil, apps.Classify(apps.ErrBusy, errors.New("another comparison runs"))
	}
	defer l.comparing.Unlock()
	ctx, cancel := wait.Until(ctx, log.Done())
	defer cancel()
	if open := l.openCommits(); slices.ContainsFunc(open, isForgotten) {
		return nil, errors.New(l.Notice())
	}
	if c := l.offer.Load(); c != nil {
		l.doubt(c) // it may be from before a change of the parent
	}
	parent, err := l.contact(ctx)
	if err != nil {
		return nil, err
	}
	// A commit takes place in the parent first. So the child is read before the parent, and again afterwards.
	c, senders := new(Comparison), map[string]bool{parent.Sender: true}
	if _, err := log.Sync(ctx); err != nil {
		return nil, err
	} else if err := l.join(ctx, parent.node, c, senders); err != nil {
		return nil, err
	} else if _, err := log.Sync(ctx); err != nil {
		return nil, err
	}
	horizons, err := l.horizons(ctx, parent.node)
	if err != nil {
		return nil, err
	}
	c.OnlyInChild = slices.DeleteFunc(c.OnlyInChild, func(own outcome.Commit) bool {
		return c.excuse(horizons[own.Sender].Covers(own) || own.Time() < parent.Since)
	})
	theirs := c.OnlyInParent
	c.OnlyInParent = nil
	for _, commit := range theirs {
		own, err := l.Get(string(commit.Key[:]))
		k, unreadable := l.kept()
		switch {
		case err != nil || unreadable != nil:
			return nil, cmp.Or(err, unreadable)
		case own != nil:
			c.Matched++
		case c.excuse(commit.Time() <= outcome.Commit{Key: k.Deleted}.Time() || commit.Time() < l.begun()):
		case senders[commit.Sender]:
			c.OnlyInParent = append(c.OnlyInParent, commit)
		default:
			c.Strangers = append(c.Strangers, commit)
		}
	}
	whole := func(outcome.Commit) string { return "" }
	c.shorten(&c.OnlyInChild, maxListed, whole)
	c.shorten(&c.OnlyInParent, maxListed, whole)
	c.shorten(&c.Strangers, maxOfStranger, memberOf)
	return c, nil
}

// memberOf returns the member of the parent that has sent a commit.
func memberOf(c outcome.Commit) string {
	member, _, _ := strings.Cut(c.Sender, "/")
	return member
}

// shorten keeps the newest commits of each group in a list, and counts the others.
func (c *Comparison) shorten(list *[]outcome.Commit, limit int, group func(outcome.Commit) string) {
	listed, counts := []outcome.Commit{}, map[string]int{}
	for _, commit := range slices.Backward(*list) {
		if counts[group(commit)]++; counts[group(commit)] <= limit {
			listed = append(listed, commit)
		}
	}
	slices.Reverse(listed)
	*list, c.Omitted = listed, c.Omitted+len(*list)-len(listed)
}

// excuse counts a commit that is too old, and returns its argument.
func (c *Comparison) excuse(tooOld bool) bool {
	if tooOld {
		c.TooOld++
	}
	return tooOld
}

// begun returns the log's time when the network got this application.
func (l *Link) begun() uint64 {
	segments := l.env.Segments()
	first := consensus.FirstOf(segments, App)
	return segments[max(slices.IndexFunc(segments, func(s consensus.Segment) bool { return s.Base >= first }), 0)].BaseUnixMilli
}

// join merges the commits of both networks, and notes the senders of the child's commits.
func (l *Link) join(ctx context.Context, parent Node, c *Comparison, senders map[string]bool) error {
	r, err := l.Read()
	if err != nil {
		return err
	}
	defer r.Release()
	next, stop := iter.Pull2(l.commitsAt(ctx, parent))
	defer stop()
	their, failure, more := next()
	for own, err := range commitsIn(ctx, r, outcome.Key{}) {
		for ; more && failure == nil && bytes.Compare(their.Key[:], own.Key[:]) < 0; their, failure, more = next() {
			c.OnlyInParent = append(c.OnlyInParent, their)
		}
		if err := cmp.Or(err, failure); err != nil {
			return err
		}
		if senders[own.Sender] = true; more && their.Key == own.Key {
			c.Matched++
			their, failure, more = next()
		} else {
			c.OnlyInChild = append(c.OnlyInChild, own)
		}
	}
	for ; more && failure == nil; their, failure, more = next() {
		c.OnlyInParent = append(c.OnlyInParent, their)
	}
	return failure
}

// commitsAt returns this child's commits in the parent, by ascending key. An error ends them.
func (l *Link) commitsAt(ctx context.Context, parent Node) iter.Seq2[outcome.Commit, error] {
	return func(yield func(outcome.Commit, error) bool) {
		for after := (outcome.Key{}); ; {
			var page []outcome.Commit
			if err := parent.Call(ctx, &page, "children_getCommits", l.child(), after); err != nil {
				yield(outcome.Commit{}, err)
				return
			}
			for _, c := range page {
				if after = c.Key; !yield(c, nil) {
					return
				}
			}
			if len(page) < outcome.PageSize {
				return
			}
		}
	}
}

// horizons returns what the parent has deleted of this child's commits, by sender.
func (l *Link) horizons(ctx context.Context, parent Node) (map[string]outcome.Horizon, error) {
	all := make(map[string]outcome.Horizon)
	for after := ""; ; {
		var page []outcome.Account
		if err := parent.Call(ctx, &page, "children_getAccounts", l.child(), after); err != nil {
			return nil, err
		}
		for _, account := range page {
			if account.Child != l.child() {
				return all, nil
			}
			all[account.Sender], after = account.Forgotten, account.Sender
		}
		if len(page) < outcome.PageSize {
			return all, nil
		}
	}
}
