//go:build !release_3473b90

package writer

import (
	"errors"

	"github.com/starling-db/starling/client"
)

const (
	linearBucket = "linear"
	// fence is the fencing token of the item "fenced".
	fence = 1000
	// count is the value of the item "number".
	count = 42
)

// writeLinearAndArchive enables the archive and fills a linearizable bucket, which it returns. The
// earlier writes end up in the full backup, and the later ones in log segments.
func (w *writer) writeLinearAndArchive() []client.Bucket {
	w.t.Helper()
	policy, parseErr := client.ParseConflict("linear") // release 0.2 has another name for the constant
	if parseErr != nil {
		w.t.Fatal(parseErr)
	}
	ctx, b := w.t.Context(), client.Bucket{Name: linearBucket, N: 3, Conflict: policy}
	if _, _, err := w.cl.CreateBucket(ctx, b); err != nil {
		w.t.Fatal(err)
	}
	w.put(b.Name, "plain", "", "value", client.IfAbsent())
	w.put(b.Name, "replaced", "", "old")
	w.put(b.Name, "expires late", "", "there", client.TTL(century))
	// These items are not in items.json, because checkLinearizableItems changes them.
	_, fencedErr := w.cl.Put(ctx, b.Name, client.NewKey("fenced", ""), []byte("value"), client.WithFence(fence))
	_, deletedErr := w.cl.Put(ctx, b.Name, client.NewKey("deleted", ""), []byte("gone"))
	_, numberErr := w.cl.Add(ctx, b.Name, client.NewKey("number", ""), count-1)
	if err := errors.Join(fencedErr, deletedErr, numberErr, w.cl.SetArchiving(ctx, true)); err != nil {
		w.t.Fatal(err)
	}
	w.repeatFullBackup()
	w.awaitArchive()
	w.put(b.Name, "replaced", "", "new", client.IfValue([]byte("old")))
	w.put("last", "after the full backup", "", "value")
	_, deletedErr = w.cl.Delete(ctx, b.Name, client.NewKey("deleted", ""))
	_, numberErr = w.cl.Add(ctx, b.Name, client.NewKey("number", ""), 1)
	if err := errors.Join(deletedErr, numberErr); err != nil {
		w.t.Fatal(err)
	}
	w.awaitArchive()
	return []client.Bucket{b}
}
