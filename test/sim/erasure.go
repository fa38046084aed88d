package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/past"
	"github.com/starling-db/starling/test/history"
)

// The erasure workload writes unique values to a few keys, often with W = 1, so that some exist only in hints. During
// the faults, it erases keys and prefixes while it keeps writing them. Afterward, it resumes the erasures that have
// not succeeded. No reader may then return a value that an erasure covers.

const (
	erasedBucket = "load-erased"
	// erasureTimeout limits an erasure in a healthy cluster.
	erasureTimeout = 5 * time.Minute
	// numErasureGroups is the number of prefixes, and also the number of partition keys with each prefix.
	numErasureGroups = 3
	// maxMidRunErasures keeps the erasures below a node's limit.
	maxMidRunErasures = 5

	laterValuesFound = "resumed erasure found later values"
)

// erasedWrite is a write of the erasure workload.
type erasedWrite struct {
	partition string
	// timestamp is that of the version, or zero unless the write's only attempt was acknowledged.
	timestamp time.Time
}

// simErasure is an erasure that has started.
type simErasure struct {
	client.ErasureRequest
	task string
}

func (e *simErasure) selects(w erasedWrite) bool {
	return w.partition == string(e.Partition) || e.Prefix != nil && strings.HasPrefix(w.partition, string(e.Prefix))
}

func (e *simErasure) covers(w erasedWrite) bool {
	return e.selects(w) && !w.timestamp.IsZero() && w.timestamp.Before(e.Cutoff)
}

type erasureWorkload struct {
	rng      *rand.Rand
	policy   client.Conflict
	writes   map[string]erasedWrite // by value
	erasures []*simErasure
}

func (r *run) openErasures() error {
	w := &erasureWorkload{rng: r.plan.rng("erasures"), writes: map[string]erasedWrite{}}
	w.policy = pick(w.rng, client.ConflictSiblings, client.ConflictLWW, client.ConflictMerge, client.ConflictLinearizable)
	r.erasures = w
	_, _, err := client.Through(r.c.members[0].conn).CreateBucket(context.Background(),
		client.Bucket{Name: erasedBucket, Conflict: w.policy})
	return err
}

func erasureKey(group, member int) string { return fmt.Sprintf("group%d/%d", group, member) }

// runErasures writes and erases until ctx is done.
func (r *run) runErasures(ctx context.Context) {
	w := r.erasures
	for sleep(ctx, 200*time.Millisecond) == nil {
		node, group := w.rng.IntN(r.plan.Nodes), w.rng.IntN(numErasureGroups)
		partition := erasureKey(group, w.rng.IntN(numErasureGroups))
		call, cancel := context.WithTimeout(ctx, time.Second)
		if len(w.erasures) == maxMidRunErasures || !oneIn(w.rng, 25) {
			_, _ = r.writeForErasure(call, node, partition, oneIn(w.rng, 2)) // a failed write is not judged
		} else {
			req := client.ErasureRequest{Partition: []byte(partition)}
			if oneIn(w.rng, 3) {
				req = client.ErasureRequest{Prefix: fmt.Appendf(nil, "group%d/", group)}
			}
			if e, err := r.startErasure(call, node, req); err == nil {
				w.erasures = append(w.erasures, e)
				r.coverage.Reach(pathErasureMidRun, 1)
			}
		}
		cancel()
	}
}

// writeForErasure writes a new value to one of a partition key's items, and returns the value.
func (r *run) writeForErasure(ctx context.Context, node int, partition string, isWeak bool) (string, error) {
	w := r.erasures
	value := fmt.Sprint("value-", len(w.writes))
	req := &pb.PutRequest{
		Bucket: erasedBucket, Key: keyOf(history.Key{Partition: partition, Sort: pick(w.rng, "", "a")}), Value: []byte(value),
	}
	if isWeak && w.policy != client.ConflictLinearizable {
		req.Options = &pb.WriteOptions{W: replicaCountLevel(1)}
	}
	sent := time.Now()
	resp, err := pb.NewKVClient(r.c.members[node].conn).Put(ctx, req)
	write := erasedWrite{partition: partition}
	// A node that tries a second coordinator can create a second version, whose timestamp the client never learns.
	if err == nil && time.Since(sent) < 100*time.Millisecond {
		write.timestamp = time.UnixMilli(int64(resp.GetDot().GetHlc() >> 16))
	}
	w.writes[value] = write
	return value, err
}

func (r *run) startErasure(ctx context.Context, node int, req client.ErasureRequest) (*simErasure, error) {
	req.Bucket, req.Apply = erasedBucket, true
	started, err := client.Through(r.c.members[node].conn).StartErasure(ctx, req, client.Timeout(archiveTimeout))
	if err != nil {
		r.trace.add(clientHost, "failed to erase %q%q: %v", req.Partition, req.Prefix, err)
		return nil, err
	}
	req.Cutoff = started.Cutoff
	r.trace.add(clientHost, "task %s erases %q%q up to %v", started.Task.ID, req.Partition, req.Prefix, req.Cutoff)
	return &simErasure{req, started.Task.ID}, nil
}

// finishErasure waits for the success of e, and resumes it once if it was interrupted.
func (r *run) finishErasure(db *client.Client, e *simErasure) error {
	ctx, cancel := context.WithTimeout(context.Background(), erasureTimeout)
	defer cancel()
	var last client.Task
	wait := func(id string) bool {
		_, _ = db.WaitTask(ctx, id, func(t *client.Task) { last = *t }) // last has the outcome
		if r.erasures.excusesFailure(e, &last) {
			r.coverage.Excuse(erasureChecker, laterValuesFound, 1)
			return true
		}
		return last.State == client.TaskDone
	}
	if wait(e.task) {
		return nil
	}
	r.coverage.Reach(pathErasureResumed, 1)
	resumed, err := r.startErasure(ctx, r.in.survivingNodes()[0], e.ErasureRequest)
	if err != nil || !wait(resumed.task) {
		return fmt.Errorf("task %s is %v, and awaits %v: %s (%v)", last.ID, last.State, last.Awaiting, last.Error, err)
	}
	return nil
}

// excusesFailure reports whether t has resumed e, and has failed for the one reason that the manual allows: it has found
// linearizable values from after its cutoff. The workload must have sent such a value. The earlier values must be gone
// nevertheless, which judgeErased checks.
func (w *erasureWorkload) excusesFailure(e *simErasure, t *client.Task) bool {
	hasLaterWrite := false
	for _, write := range w.writes {
		hasLaterWrite = hasLaterWrite || e.selects(write) && !e.covers(write)
	}
	// A task also has this counter if it has passed that check, and has failed afterward.
	reportsLaterValues := t.Counter("spared").Done > 0 && strings.Contains(t.Error, "after the cutoff")
	return w.policy == client.ConflictLinearizable && t.ID != e.task && t.State == client.TaskFailed &&
		reportsLaterValues && hasLaterWrite
}

// checkErasures finishes the erasures, and searches for their values.
func (r *run) checkErasures() {
	switch {
	case r.erasures == nil:
	case len(r.lostNodes()) > 0: // an erasure waits for every member
		r.coverage.Excuse(erasureChecker, history.LostDisk, 1)
	default:
		if err := r.searchErased(); err != nil {
			r.violate(erasureChecker, "%v", err)
		}
	}
}

func (r *run) searchErased() error {
	w, ctx, node := r.erasures, context.Background(), r.in.survivingNodes()[0]
	db := client.Through(r.c.members[node].conn)
	for _, e := range w.erasures {
		if err := r.finishErasure(db, e); err != nil {
			return err
		}
	}
	// One more erasure, in the healthy cluster, has a known outcome: it removes one value and keeps two others.
	var values [3]string
	var err error
	for i, partition := range []string{"last", "lasting"} {
		if values[i], err = r.writeForErasure(ctx, node, partition, false); err != nil {
			return err
		}
	}
	time.Sleep(3 * time.Second) // a restorable second has both values
	beforeLast := time.Now().Truncate(time.Second)
	last, err := r.startErasure(ctx, node, client.ErasureRequest{Partition: []byte("last")})
	if err == nil {
		w.erasures = append(w.erasures, last)
		err = r.finishErasure(db, last)
	}
	if err == nil {
		values[2], err = r.writeForErasure(ctx, node, "last", false)
	}
	if err != nil {
		return err
	}
	end := time.Now().Add(3 * time.Second).Truncate(time.Second)
	if !r.awaitArchived(end, idleUploadInterval+archiveTimeout) {
		return nil
	}
	search := past.Search{
		Client: db, Archive: r.c.archive.Store(), Key: archive.Key{7}, Bucket: erasedBucket,
		From: r.log.start, Times: []time.Time{r.log.start.Add(r.plan.Duration / 2), r.workloadEnd, beforeLast, end},
		Keys: []client.Key{client.NewKey("last", ""), client.NewKey("last", "a")},
	}
	for _, e := range w.erasures {
		search.Keys = append(search.Keys, client.Key{Partition: e.Partition})
		if e.Prefix != nil {
			search.Keys[len(search.Keys)-1].Partition = fmt.Append(nil, string(e.Prefix), 0)
		}
	}
	r.judgeErased(search.Run(ctx), values[1:])
	return nil
}

// judgeErased checks that no reader has returned an erased value, and that the complete readers have the kept ones.
func (r *run) judgeErased(found []past.Finding, kept []string) {
	w := r.erasures
	for _, f := range found {
		if f.Err != nil { // faults leave times that are inexact or not restorable
			r.trace.add(clientHost, "search for erased values: %s: %v", f.Reader, f.Err)
		}
		for _, value := range f.Values {
			for _, e := range w.erasures {
				if e.covers(w.writes[value]) {
					r.violate(erasureChecker, "%s returns %s of %+v, which task %s has erased", f.Reader, value, w.writes[value], e.task)
				}
			}
		}
		for _, value := range kept {
			isComplete := f.Reader == past.Scan || f.Err == nil && (f.Reader == past.Feed || f.Reader == past.Export)
			if isComplete && !slices.Contains(f.Values, value) {
				r.violate(erasureChecker, "%s lacks %s of %+v, which no erasure covers (%v)", f.Reader, value, w.writes[value], f.Err)
			}
		}
	}
	for _, write := range w.writes {
		if slices.ContainsFunc(w.erasures, func(e *simErasure) bool { return e.covers(write) }) {
			r.coverage.Judge(erasureChecker, 1)
		}
	}
}
