package backupcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/cmd/starling/internal/cli/tablekey"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// maxUndoRowsPerOutcome is the maximum number of items per outcome in the table that the undo
// command prints.
const maxUndoRowsPerOutcome = 50

type undoItemSeq = iter.Seq2[client.UndoItem, error]

// showUndo prints the items and the summary of an undo task that has ended.
func showUndo(
	ctx context.Context, env *cmdenv.Env, c *client.Client, r client.UndoRequest, t *client.Task,
) (err error) {
	switch items := c.UndoItems(ctx, t.ID, client.Timeout(env.Timeout)); env.Output {
	case cmdenv.JSON:
		defer suggestWholePartition(env, r, t)
		defer warnAboutTransactions(env, r, t)
		defer warnAboutExpiredValues(env, t)
		return writeUndoJSON(env, r, t, items)
	case cmdenv.Raw:
		err = writeUndoLines(env, items)
	default:
		err = writeUndoTable(env, t, withTypedKeys(ctx, c, r.Bucket, items))
	}
	if err != nil {
		return err
	}
	env.FlushNotef("Bucket %s from %s to %s: %s.",
		humanize.Printable([]byte(r.Bucket)), render.FormatTimeSeconds(r.From), formatTimeMillis(r.To), undoSummary(t))
	if t.Counter(string(client.UndoOverwrote)).Done > 0 {
		env.Notef("Items with the outcome %s lost a concurrent write, because the bucket uses last-write-wins.",
			client.UndoOverwrote)
	}
	warnAboutExpiredValues(env, t)
	warnAboutTransactions(env, r, t)
	if !suggestWholePartition(env, r, t) && !r.Apply && t.State == client.TaskDone {
		r.Apply = true
		env.Notef("This was a dry run. To revert the items, run:%s", suggestUndo(env, r))
	}
	return nil
}

// suggestWholePartition helps a user whose --key found nothing, perhaps because it names a set or a map. It
// reports whether it has printed a note.
func suggestWholePartition(env *cmdenv.Env, r client.UndoRequest, t *client.Task) bool {
	if r.Key == nil || len(r.Key.Sort) > 0 || t.State != client.TaskDone || t.Counter("changed").Done > 0 {
		return false
	}
	r.Key, r.Partition, r.Apply = nil, r.Key.Partition, false
	env.FlushNotef("--key selects only the item without a sort key. "+
		"To preview the undo of all items with this partition key, such as a whole set or map, run:%s", suggestUndo(env, r))
	return true
}

// withTypedKeys converts the keys of items to the form that commands accept.
func withTypedKeys(ctx context.Context, c *client.Client, bucket string, items undoItemSeq) undoItemSeq {
	return func(yield func(client.UndoItem, error) bool) {
		decode, _ := tablekey.Decoder(ctx, c, bucket) // after an error, keys keep their stored form, which also works
		for item, err := range items {
			if item.Key = decode(item.Key); !yield(item, err) {
				return
			}
		}
	}
}

// warnAboutExpiredValues warns about the updated items that the undo task t deletes, because the table
// may not show all of them.
func warnAboutExpiredValues(env *cmdenv.Env, t *client.Task) {
	if n := t.Counter("expired").Done; n > 0 {
		env.FlushNotef("The undo deletes %d of the updated items, because their earlier values have expired.", n)
	}
}

// warnAboutTransactions warns if transactions wrote any of the items that the undo task t covers,
// and r allows it to revert only part of a transaction.
func warnAboutTransactions(env *cmdenv.Env, r client.UndoRequest, t *client.Task) {
	if n := t.Counter("transactional").Done; n > 0 && r.AllowPartial {
		env.FlushNotef("Transactions wrote up to %d of the changed items, and may be reverted only in part: "+
			"their writes to skipped or failed items, and outside this bucket, prefix or window, remain.", n)
	}
}

func writeUndoTable(env *cmdenv.Env, t *client.Task, items undoItemSeq) error {
	var wanted int64
	for _, outcome := range undoOutcomeOrder {
		wanted += min(t.Counter(string(outcome)).Done, maxUndoRowsPerOutcome)
	}
	var rows []client.UndoItem
	count := make(map[client.UndoOutcome]int)
	for item, err := range items {
		if err != nil {
			return err
		}
		if count[item.Outcome]++; count[item.Outcome] <= maxUndoRowsPerOutcome {
			rows = append(rows, item)
		}
		if int64(len(rows)) >= wanted {
			break
		}
	}
	slices.SortFunc(rows, func(x, y client.UndoItem) int {
		return cmp.Or(slices.Index(undoOutcomeOrder, x.Outcome)-slices.Index(undoOutcomeOrder, y.Outcome),
			bytes.Compare(x.Key.Partition, y.Key.Partition), bytes.Compare(x.Key.Sort, y.Key.Sort))
	})
	table := render.NewTable("KEY", "SORT", "CHANGE", "OUTCOME", "REASON")
	for _, item := range rows {
		if item.Transactional {
			item.Change += " (transaction)"
		}
		partition, sort := cmdflag.KeyCells(item.Key)
		table.Add(partition, sort, item.Change, item.Outcome, printableOrEmpty([]byte(item.Reason)))
	}
	table.Write(env.Stdout, nil)
	if more := t.Counter("changed").Done - int64(len(rows)); more > 0 {
		fmt.Fprintf(env.Stdout, "and %d more; to list all items, use -o json or -o raw\n", more)
	}
	return nil
}

// printableOrEmpty is like humanize.Printable, but returns "" for empty input.
func printableOrEmpty(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	return humanize.Printable(b)
}

// writeUndoLines prints one line per item, with tab-separated fields: the outcome, the reason, the
// change, the partition key and the sort key.
func writeUndoLines(env *cmdenv.Env, items undoItemSeq) error {
	field := func(text string) string {
		if quoted := strconv.Quote(text); quoted[1:len(quoted)-1] != text {
			return quoted
		}
		return text
	}
	for item, err := range items {
		if err != nil {
			return err
		}
		fields := []string{
			string(item.Outcome), field(item.Reason), item.Change, field(string(item.Key.Partition)),
			field(string(item.Key.Sort)),
		}
		if _, err := fmt.Fprintln(env.Stdout, strings.Join(fields, "\t")); err != nil {
			return err
		}
	}
	return nil
}

// jsonUndoItem is one item in the JSON output of "starling undo"; see [client.UndoItem]. Keys that
// are not valid UTF-8 are in the Base64 fields.
type jsonUndoItem struct {
	PartitionKey       *string `json:"partition_key,omitempty"`
	PartitionKeyBase64 *string `json:"partition_key_base64,omitempty"`
	SortKey            *string `json:"sort_key,omitempty"`
	SortKeyBase64      *string `json:"sort_key_base64,omitempty"`
	Change             string  `json:"change"`
	Outcome            string  `json:"outcome"`
	Reason             string  `json:"reason,omitempty"`
	Transactional      bool    `json:"transactional,omitempty"`
}

// writeUndoJSON prints one JSON object. It streams the items, so that memory use does not grow
// with their number.
func writeUndoJSON(env *cmdenv.Env, r client.UndoRequest, t *client.Task, items undoItemSeq) error {
	counts := render.Object{}.With("changed", t.Counter("changed").Done)
	for _, outcome := range undoOutcomeOrder {
		counts = counts.With(strings.ReplaceAll(string(outcome), "-", "_"), t.Counter(string(outcome)).Done)
	}
	if n := t.Counter("transactional").Done; n > 0 {
		counts = counts.With("transactional", n)
	}
	header := render.Object{}.
		With("bucket", r.Bucket).With("from", render.FormatTimeSeconds(r.From)).With("to", formatTimeMillis(r.To)).
		With("apply", r.Apply).With("task", t.ID).With("state", t.State.String()).With("counts", counts)
	if len(t.Losses) > 0 {
		header = header.With("losses", render.JSONValue(t.Losses))
	}
	if len(t.Warnings) > 0 {
		header = header.With("warnings", t.Warnings)
	}
	var line bytes.Buffer
	if err := render.EncodeJSON(&line, header); err != nil {
		return err
	}
	fmt.Fprintf(env.Stdout, `%s,"items":[`, bytes.TrimSuffix(line.Bytes(), []byte("}\n")))
	separator := ""
	for item, err := range items {
		if err != nil {
			return err
		}
		out := jsonUndoItem{
			Change: item.Change, Outcome: string(item.Outcome), Reason: item.Reason, Transactional: item.Transactional,
		}
		out.PartitionKey, out.PartitionKeyBase64 = render.TextOrBase64(item.Key.Partition)
		out.SortKey, out.SortKeyBase64 = render.TextOrBase64(item.Key.Sort)
		line.Reset()
		if err := render.EncodeJSON(&line, out); err != nil {
			return err
		}
		if _, err := fmt.Fprintf(env.Stdout, "%s%s", separator, bytes.TrimSpace(line.Bytes())); err != nil {
			return err
		}
		separator = ","
	}
	_, err := fmt.Fprintln(env.Stdout, "]}")
	return err
}
