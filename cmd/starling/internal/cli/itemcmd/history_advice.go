package itemcmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// advice returns the next step after a history: the undo of the last change, where that is possible.
func (p *historyPrinter) advice(ctx context.Context, c *client.Client) string {
	last := p.lastChange
	switch {
	case !p.sawValue && len(p.key.Sort) == 0:
		return "No value was found in this period.\n" +
			"Try an earlier --from, or --sort for an item with a sort key, a set element or a map field."
	case last == nil:
		return "No change was found in this period; try an earlier --from."
	}
	bucket, before := cmp.Or(p.bucket, defaultBucket), last.At.Add(-time.Second)
	var sortFlag []string
	if len(p.key.Sort) > 0 {
		sortFlag = []string{"--sort", string(p.key.Sort)}
	}
	live, err := cmdenv.FindBucket(ctx, c, bucket)
	if obstacle := undoObstacle(last, live, err); obstacle != "" {
		return "Undo cannot revert " + obstacle + ". To read the earlier value, run:\n  " +
			shellquote.Command("starling get", []string{p.keyArg},
				append(sortFlag, "--bucket", bucket, "--at", render.FormatTimeSeconds(before))...)
	}
	from := lastExactTime(before, p.notices)
	what := "the last change"
	if from.Before(before) {
		what = "all changes since the last exact time"
	}
	return "To revert " + what + ", run this command with --apply;\nto revert more, pass an earlier row's TIME as --from:\n  " +
		shellquote.Command("starling undo", []string{bucket}, slices.Concat([]string{"--key", p.keyArg}, sortFlag,
			[]string{"--from", render.FormatTimeSeconds(from), "--to", render.FormatTimeSeconds(p.until)})...)
}

// undoObstacle describes a change that an undo cannot revert, and returns "" for other changes.
func undoObstacle(e *client.HistoryEntry, live *client.Bucket, lookupErr error) string {
	switch {
	case e.Change == client.ItemExpired:
		return "an expiration"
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
		if n.Kind == "inexact" && !t.Before(n.From) && !t.After(n.To) {
			t = n.From.Add(-time.Second)
		}
	}
	return t
}
