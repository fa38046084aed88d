package itemcmd

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// itemChange is an entry of a history, and the entry before it. The latter is nil if the item's bucket is new.
type itemChange struct{ before, after *client.HistoryEntry }

// lastSecondBefore returns the last whole second at which the item had its earlier state.
func (c itemChange) lastSecondBefore() time.Time { return c.after.At.Add(-time.Second) }

// changeSummary keeps the entries of a history that the advice needs.
type changeSummary struct {
	previous *client.HistoryEntry
	sawValue bool
	last     itemChange
	// shortening is the change that ended the last state whose values would all still be unexpired. It is
	// zero if the item has been deleted and written again since.
	shortening itemChange
	// mayHaveEarlierTTL is set if the item has had a value since the start of the period.
	mayHaveEarlierTTL bool
}

func (s *changeSummary) add(e *client.HistoryEntry, now time.Time) {
	change := itemChange{s.previous, e}
	s.previous, s.sawValue = e, s.sawValue || e.Found()
	if e.Change == client.ItemState {
		s.mayHaveEarlierTTL = s.mayHaveEarlierTTL || change.before == nil && e.Found()
		return
	}
	s.last = change
	hasExpired := func(v client.Version) bool { return !v.Expires.IsZero() && !v.Expires.After(now) }
	switch before := change.before; {
	case before == nil, before.Change == client.ItemDeleted, before.BucketID != e.BucketID:
		s.shortening, s.mayHaveEarlierTTL = itemChange{}, false
	case before.Found() && !slices.ContainsFunc(before.Versions, hasExpired):
		s.shortening = change
	}
}

// hasWrongTTL reports whether the last change is an expiration, and an undo of an earlier change would bring
// a value back. An expired sibling can leave all earlier values in place.
func (s *changeSummary) hasWrongTTL() bool {
	if s.last.after.Change != client.ItemExpired || s.shortening.before == nil {
		return false
	}
	return slices.ContainsFunc(s.shortening.before.Versions, func(old client.Version) bool {
		return !old.Tombstone && !slices.ContainsFunc(s.last.after.Versions,
			func(v client.Version) bool { return !v.Tombstone && bytes.Equal(v.Value, old.Value) })
	})
}

// advice returns the next step after a history: the undo of the last change, where that is possible.
func (p *historyPrinter) advice(ctx context.Context, c *client.Client) string {
	p.bucket = cmp.Or(p.bucket, defaultBucket)
	live, lookupErr := cmdenv.FindBucket(ctx, c, p.bucket)
	last := p.changes.last
	switch {
	case !p.changes.sawValue && len(p.key.Sort) == 0:
		return "No value was found in this period.\n" +
			"Try an earlier --from, or --sort for an item with a sort key, a set element or a map field." +
			p.partitionAdvice(live)
	case last.after == nil:
		return "No change was found in this period; try an earlier --from."
	}
	if obstacle := undoObstacle(last.after, live, lookupErr); obstacle != "" {
		return "Undo cannot revert " + obstacle + "." + p.readAdvice(last) + p.restoreAdvice(last, live)
	}
	switch {
	case p.changes.hasWrongTTL():
		return p.undoAdvice(p.changes.shortening, "the write that set the TTL", live) +
			p.readAdvice(last)
	case last.after.Change != client.ItemExpired:
		return p.undoAdvice(last, "the last change", live)
	case p.changes.mayHaveEarlierTTL:
		return "To undo the write that set the TTL, find it with an earlier --from." + p.readAdvice(last)
	}
	return "An undo would bring nothing back, because values keep their expiration time." + p.readAdvice(last)
}

// undoAdvice suggests the undo of a change and all later ones. what describes them.
func (p *historyPrinter) undoAdvice(change itemChange, what string, live *client.Bucket) string {
	from := lastExactTime(change.lastSecondBefore(), p.notices)
	switch {
	case live != nil && !from.After(live.Created):
		return "Undo cannot revert " + what + ", because the archive has no earlier state of this bucket."
	case p.isInGap(from):
		return "Undo cannot revert " + what + ", because the archive has a gap at " + render.FormatTimeSeconds(from) + "."
	case from.Before(change.lastSecondBefore()):
		what = "all changes since the last exact time"
	}
	return "To return to any row, pass its AT to undo as --from.\nTo preview the undo of " + what + ", run:" + p.suggestUndo(from)
}

// partitionAdvice suggests the preview of an undo for all items with the partition key, from the first
// second of the period that an undo accepts. It returns "" if there is none.
func (p *historyPrinter) partitionAdvice(live *client.Bucket) string {
	if live == nil || live.Conflict == client.ConflictCounter {
		return ""
	}
	from := slices.MaxFunc([]time.Time{p.from, live.Created.Truncate(time.Second).Add(time.Second)}, time.Time.Compare)
	for _, n := range p.notices {
		if n.Kind != "warning" && covers(n, from) {
			from = n.To.Add(time.Second)
		}
	}
	if !from.Before(p.until) {
		return ""
	}
	return "\nTo list the changed items with this partition key, such as a whole set or map, run:" +
		p.suggestUndo(from, "--all")
}

func (p *historyPrinter) suggestUndo(from time.Time, flags ...string) string {
	partition, keyFlags := cmdflag.KeyArguments(p.key)
	return p.env.Suggest("undo", p.bucket, slices.Concat([]string{"--key", partition}, keyFlags, flags,
		[]string{"--from", render.FormatTimeSeconds(from), "--to", render.FormatTimeSeconds(p.until)})...)
}

// readAdvice suggests the command that reads the value before a change. It returns "" if none can.
func (p *historyPrinter) readAdvice(change itemChange) string {
	at := lastExactTime(change.lastSecondBefore(), p.notices)
	if change.before == nil || !change.before.Found() || p.isInGap(at) || at.Before(change.before.At) {
		return ""
	}
	partition, flags := cmdflag.KeyArguments(p.key)
	flags = append(flags, "--bucket", p.bucket, "--at", render.FormatTimeSeconds(at))
	if render.CountValues(change.before.Versions) > 1 {
		flags = append(flags, "--siblings", "all")
	}
	return "\nTo read the value before the last change, run:" + p.env.Suggest("get", partition, flags...)
}

// restoreAdvice suggests the restore of a dropped bucket. It returns "" for other changes.
func (p *historyPrinter) restoreAdvice(change itemChange, live *client.Bucket) string {
	at, to := lastExactTime(change.lastSecondBefore(), p.notices), p.bucket
	if change.after.Change != client.ItemBucketDropped || p.isInGap(at) {
		return ""
	}
	if live != nil {
		to += "-restored"
	}
	return "\nTo preview the restore of the bucket, run:" +
		p.env.Suggest("restore", p.bucket, "--at", render.FormatTimeSeconds(at), "--to", to)
}

func (p *historyPrinter) isInGap(t time.Time) bool {
	return slices.ContainsFunc(p.notices, func(n client.HistoryNotice) bool { return n.Kind == "gap" && covers(n, t) })
}

func covers(n client.HistoryNotice, t time.Time) bool { return !t.Before(n.From) && !t.After(n.To) }

// undoObstacle describes a change that an undo cannot revert, and returns "" for other changes.
func undoObstacle(e *client.HistoryEntry, live *client.Bucket, lookupErr error) string {
	switch {
	case e.Change == client.ItemBucketDropped:
		return "the drop of a bucket"
	case lookupErr != nil:
		return ""
	case live == nil, live.ID != e.BucketID:
		return "changes of a dropped bucket (see starling restore)"
	case live.Conflict == client.ConflictCounter:
		return "changes of a counter"
	}
	if schema, err := table.ParseSchema(live.Schema); err == nil && schema.Stream != nil && schema.Stream.State != tableitem.Disabled {
		return "changes of a table while it has a stream"
	}
	return ""
}

// lastExactTime returns the last second up to t that the notices, which are oldest first, do not call inexact.
func lastExactTime(t time.Time, notices []client.HistoryNotice) time.Time {
	for _, n := range slices.Backward(notices) {
		if n.Kind == "inexact" && covers(n, t) {
			t = n.From.Add(-time.Second)
		}
	}
	return t
}
