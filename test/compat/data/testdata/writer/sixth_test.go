//go:build !release_3473b90 && !release_29c39ac && !release_4c0d286 && !release_dbc9d3c5 && !release_eec294f3

package writer

import (
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
)

func marksText(s causal.State) string {
	if len(s.Marks) == 0 {
		return ""
	}
	return fmt.Sprintf(" marks %v digest %v", s.Marks, s.Digest())
}

// limitBuckets creates a bucket that has reached its limit, two that have reached theirs together, and one
// that has reached its quota only because of its index.
func (w *writer) limitBuckets() {
	w.t.Helper()
	const limit = 1000
	w.must(w.cl.SetBucketLimit(w.t.Context(), "each-*", client.BucketLimitChange{MaxBytes: limit}))
	w.must(w.cl.SetBucketLimit(w.t.Context(), "total-*", client.BucketLimitChange{TotalBytes: limit}))
	for name, size := range map[string]int{"each-a": limit, "total-a": limit / 2, "total-b": limit / 2} {
		w.create(client.Bucket{Name: name})
		w.put(name, "filler", "", strings.Repeat("x", size), client.W(client.All))
	}
	w.create(client.Bucket{
		Name: "indexed", MaxBytes: limit,
		Indexes: []client.Index{{Name: "by-name", Fields: []client.IndexField{{Pointer: "/name"}}}},
	})
	w.put("indexed", "filler", "", fmt.Sprintf(`{"name":%q}`, strings.Repeat("x", limit*6/10)), client.W(client.All))
}

// markExpendable marks a bucket that would otherwise block self-healing.
func (w *writer) markExpendable() {
	w.t.Helper()
	w.must(w.cl.SetExpendable(w.t.Context(), "single", true))
}

// retryWrites sends enough retries that every node raises its directory format to 7. It then replaces one of
// the writes, and deletes another.
func (w *writer) retryWrites(bucket string) {
	w.t.Helper()
	for i := range 8 {
		id, err := w.cl.NewRequestID()
		w.must(nil, err)
		w.put(bucket, fmt.Sprint("retried ", i), "", "old", client.WithRequestID(id), client.WithAttempt(client.RetryAttempt))
	}
	w.must(w.cl.Set(w.t.Context(), bucket, client.NewKey("retried 0", ""), []byte("new")))
	w.delete(bucket, "retried 1", "")
}

// awaitAbsence waits until the other nodes have recorded that the change feed passed the node that is away.
func (w *writer) awaitAbsence() {
	w.t.Helper()
	id := w.c.ID(away)
	for i := range away {
		w.c.EventuallyWithin(2*time.Minute, nodeName(i)+" has recorded the absence", func() bool {
			record, err := w.c.Node(i).Store().Meta("node/archive-absences")
			return err == nil && strings.Contains(string(record), string(id[:]))
		})
	}
}
