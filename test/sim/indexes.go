package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/check/indexcheck"
	"github.com/starling-db/starling/test/history"
)

const indexedBucket = "load-indexed"

// indexWorkload alternates strict writes and paged index queries, and builds new indexes meanwhile.
type indexWorkload struct {
	policy                       client.Conflict
	arrays                       bool              // values are arrays of digits instead of single digits
	values                       map[string]string // the acknowledged value of each item without a failed write
	mismatches                   []string
	numEntries                   int // verified on disk
	numQueries, numFailedQueries int
}

// indexesArrays reports whether the plan's index workload uses array indexes.
func indexesArrays(p *Plan) bool { return p.Indexes && oneIn(p.rng("index arrays"), 2) }

func (w *indexWorkload) fields() []client.IndexField {
	if w.arrays {
		return indexcheck.NumericElementFields
	}
	return indexcheck.NumericValueFields
}

// value returns the value that holds the given digits. Only an array can hold more or fewer than one.
func (w *indexWorkload) value(digits ...string) string {
	if w.arrays {
		return "[" + strings.Join(digits, ",") + "]"
	}
	return digits[0]
}

func (w *indexWorkload) randomValue(rng *rand.Rand) string {
	digits := make([]string, 1)
	if w.arrays {
		digits = make([]string, rng.IntN(5))
	}
	for i := range digits {
		digits[i] = fmt.Sprint(rng.IntN(10))
	}
	return w.value(digits...)
}

func (r *run) openIndexes() error {
	w := &indexWorkload{policy: client.ConflictLinearizable, values: map[string]string{}}
	w.arrays = indexesArrays(r.plan)
	if r.indexes = w; r.plan.Seed%3 == 0 {
		w.policy = client.ConflictSiblings
	}
	ctx, c := context.Background(), client.Through(r.c.members[0].conn)
	if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: indexedBucket, Conflict: w.policy}); err != nil {
		return err
	}
	if _, err := c.Indexes(indexedBucket).Create(ctx, "0", w.fields()); err != nil {
		return err
	}
	_, err := c.Set(ctx, indexedBucket, client.NewKey("first", ""), []byte(w.value("5")), client.Strict())
	return err
}

func (r *run) runIndexes(ctx context.Context) {
	w, rng, name := r.indexes, r.plan.rng("indexes"), "0"
	var generations [12]int
	for step := 1; w != nil && sleep(ctx, 300*time.Millisecond) == nil; step++ {
		c, limit := client.Through(r.c.members[rng.IntN(len(r.c.members))].conn), client.Timeout(time.Second)
		slot, value := rng.IntN(len(generations)), w.randomValue(rng)
		key := fmt.Sprint(slot, "-", generations[slot])
		w.values[key] = value
		if _, err := c.Set(ctx, indexedBucket, client.NewKey(key, ""), []byte(value), client.Strict(), limit); err != nil {
			delete(w.values, key)
			generations[slot]++
		}
		if step%20 == 0 {
			if _, err := c.Indexes(indexedBucket).Create(ctx, fmt.Sprint(step), w.fields(), limit); err == nil {
				name = fmt.Sprint(step)
			}
		}
		if step%2 == 0 {
			w.query(ctx, c, name, rng.IntN(10))
		}
	}
}

// query checks that a paged query returns exactly once each item that has a digit of at least from.
func (w *indexWorkload) query(ctx context.Context, c *client.Client, name string, from int) {
	got, err := queryFrom(ctx, c.Indexes(indexedBucket), name, fmt.Sprint(from))
	if err != nil {
		w.numFailedQueries++
		return
	}
	w.numQueries++
	for key, want := range w.values {
		if !strings.ContainsAny(want, "0123456789"[from:]) {
			want = ""
		}
		if got[key] != want {
			w.mismatches = append(w.mismatches, fmt.Sprintf("from %d: item %s is %q, want %q", from, key, got[key], want))
		}
	}
}

// queryFrom reads an index in small pages, and concatenates the values that it returns for each key.
func queryFrom(ctx context.Context, x client.Indexes, name, from string) (map[string]string, error) {
	got := map[string]string{}
	for q := (client.IndexRange{From: &client.IndexBound{Value: from}, Limit: 3}); ; {
		for page, err := range x.Query(ctx, name, q, client.Timeout(time.Second)) {
			for _, item := range page.Items {
				got[string(item.Key.Partition)] += string(item.Versions[len(item.Versions)-1].Value)
			}
			if q.Resume = page.Resume; len(q.Resume) == 0 {
				return got, err
			}
		}
	}
}

// checkIndexes reports wrong query results, unless lost disks allow stale reads.
func (r *run) checkIndexes() {
	w := r.indexes
	if w == nil {
		return
	}
	r.coverage.Excuse(indexChecker, "query failed", w.numFailedQueries)
	if r.in.disksLost == 0 || r.in.disksLost == 1 && w.policy == client.ConflictLinearizable {
		r.coverage.Judge(indexChecker, w.numQueries)
		for _, m := range w.mismatches {
			r.addViolation("index query %s", m)
		}
	} else {
		r.coverage.Excuse(indexChecker, history.LostDisk, w.numQueries)
	}
	if w.numEntries == 0 && r.in.disksLost < 2 {
		r.addViolation("no index entry was checked")
	}
}
