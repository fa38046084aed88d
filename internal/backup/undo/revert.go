package undo

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/rpcerr"
)

const (
	// maxAttempts limits the attempts of a request for one item. The delay between attempts starts
	// at initialBackoff and doubles, which gives the cluster about 6 s to route around a failure.
	maxAttempts    = 7
	initialBackoff = 100 * time.Millisecond
	// requestTimeout bounds each read and write of a live item.
	requestTimeout = 5 * time.Second
)

// retry calls try until it succeeds, fails permanently, or ctx is done.
func retry(ctx context.Context, try func() error) error {
	for attempt, pause := 1, initialBackoff; ; attempt, pause = attempt+1, 2*pause {
		err := try()
		if err == nil || attempt == maxAttempts || isPermanent(err) || !workers.Sleep(ctx, pause) {
			return err
		}
	}
}

// isPermanent reports whether a request that failed with err must not be retried.
func isPermanent(err error) bool {
	return stopsJob(err) || errors.As(err, new(*retriesExhaustedError)) ||
		rpcerr.From(err).Code == codes.InvalidArgument
}

// retriesExhaustedError wraps the last error of an inner retry loop, so that the outer loop does
// not retry the request again.
type retriesExhaustedError struct{ error }

func (e *retriesExhaustedError) Unwrap() error { return e.error }

// revert reads an item's current state and decides whether to revert it. If so, it writes the old
// values back, if j.mayWrite is set. Every attempt starts with a new read, so a write that was
// rejected or timed out is never repeated blindly.
func (j *job) revert(ctx context.Context, it *itemHistory) (d decision, err error) {
	wrote, reason := false, ""
	err = retry(ctx, func() error {
		if err := j.checkBucket(); err != nil {
			return err
		}
		readCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		live, now, err := j.Items.ReadState(readCtx, j.Bucket, it.key)
		if err != nil {
			return err
		}
		d = j.rules.decide(it, restore.WithoutPendingRecords(j.Bucket, live), now)
		if d.outcome == outcomeAlreadyReverted && wrote {
			// An earlier attempt returned an error, but its write took effect.
			d.outcome, d.reason = outcomeReverted, reason
		}
		if d.outcome != outcomeWouldRevert || !j.mayWrite {
			return nil
		}
		wrote, reason = true, d.reason
		d.outcome, err = j.replace(ctx, it.key, live, d)
		return err
	})
	return d, err
}

// replace overwrites the item's current state (the live argument) with d.versions and returns the
// outcome. It sends one write per version. All of these writes use the current state's causal
// context, so they become siblings of each other and of any concurrent write.
func (j *job) replace(ctx context.Context, key causal.ItemKey, live causal.State, d decision) (string, error) {
	versions := d.versions
	if len(versions) == 0 {
		versions = []causal.Version{{Tombstone: true}}
	}
	for _, v := range versions {
		now := j.Clock.WallTime()
		id, err := causal.NewRequestID(now.UnixMilli(), j.Rand)
		if err != nil {
			return "", err
		}
		w := causal.Write{RequestID: markRevertID(key, id), Value: v.Value, Tombstone: v.Tombstone}
		if v.ExpiresAt != 0 {
			w.TTL = min(max(v.ExpiresAt.Time().Sub(now), time.Millisecond), causal.MaxTTL)
		}
		history, err := j.write(ctx, key, live, w, d.fencingToken)
		if err != nil {
			return "", err
		}
		if j.Bucket.Policy == causal.LastWriteWins && j.rules.overwroteUnseenWrite(key, live, history) {
			return outcomeOverwroteWrite, nil
		}
	}
	return outcomeReverted, nil
}

// write sends w with the fencing token fence, and returns the new version's causal history.
// Canceling ctx does not abort a write in flight. An aborted write could make the report
// inaccurate, or leave the item with only some of its siblings.
func (j *job) write(
	ctx context.Context, key causal.ItemKey, live causal.State, w causal.Write, fence causal.HLC,
) (history causal.Past, err error) {
	send := func() (err error) {
		writeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
		defer cancel()
		history, err = j.Items.Replace(writeCtx, j.Bucket, key, live, w, fence)
		return err
	}
	if !j.Bucket.Policy.UsesVersionVectors() {
		err = send()
		return history, err
	}
	// Retry here, with the same request ID. A retry by the caller would use a new ID, so a write
	// that timed out but took effect would become a duplicate sibling.
	if err := retry(ctx, send); err != nil {
		return history, &retriesExhaustedError{err}
	}
	return history, nil
}
