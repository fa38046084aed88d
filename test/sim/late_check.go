package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// clockOrder excuses a write that has won with a timestamp from before its call returned.
const clockOrder history.Excuse = "clock order"

// lateOutcome is the final state of a trial's item.
type lateOutcome struct {
	versions []*pb.Version
	count    int64 // of a counter
	// tombstoneMs is the timestamp of a last-write-wins tombstone, or zero.
	tombstoneMs int64
}

// check waits for the delayed requests, and checks that each later write has survived them.
func (w *lateWorkload) check() {
	w.inFlight.Wait()
	w.close()
	tally := w.coverage.Tally(lateChecker)
	for _, t := range w.trials {
		if t.later == nil || !t.isDelayed {
			continue
		}
		if slices.ContainsFunc(w.diskLossTimes(), func(at time.Time) bool { return !at.Before(t.began) }) {
			tally.Count(history.LostDisk, 1)
			continue
		}
		outcome, err := w.readOutcome(t)
		if err != nil {
			w.addViolation("the last read of %v: %v", t.key, err)
			continue
		}
		excuse := history.NoExcuse
		if w.hadWrongClocks(t.began, t.laterEnded) {
			excuse = history.WrongClocks
		} else if isUndone, winnerMs := t.judge(outcome); isUndone && winnerMs > 0 && winnerMs <= w.latestTimestampAt(t.returned) {
			excuse = clockOrder
		} else if isUndone {
			w.report(history.Violation{Checker: lateChecker, Key: t.key, Op: -1, Message: fmt.Sprintf(
				"a %v has undone a write that began after it had returned, at %v: the item has %+v",
				t, t.returned.UTC().Format(time.StampMilli), outcome)})
		}
		if tally.Count(excuse, 1); excuse == history.NoExcuse {
			w.coverage.Reach(pathLateTrial(t.kind), 1)
			w.coverage.Reach(pathLateTrial(t.caller), 1)
		}
	}
}

// latestTimestampAt returns the highest timestamp that a node may have chosen by the given time, in milliseconds.
func (w *lateWorkload) latestTimestampAt(at time.Time) int64 {
	clocks, elapsed := w.clocks(), at.Sub(w.log.start)
	_, ahead := w.plan.clockErrors()
	return at.Add(ahead + clocks.ClockSkewDuring(elapsed, elapsed) - clocks.MaxClockSkew).UnixMilli()
}

// judge reports whether the later write was undone. If another write has won by its timestamp, it returns that too.
func (t *lateTrial) judge(o lateOutcome) (isUndone bool, winnerMs int64) {
	if t.kind == lateReset {
		return o.count < laterIncrement, 0
	}
	for _, v := range o.versions {
		hasLaterTTL := v.GetExpiresAtMs() > t.began.Add(touchTTL*3/2).UnixMilli()
		if t.laterTouch && hasLaterTTL || string(v.GetValue()) == laterValue && v.GetExpiresAtMs() == 0 {
			return false, 0
		}
		winnerMs = max(winnerMs, dotOf(v.GetDot()).HLC.Millis(), v.GetTouchedMs())
	}
	if t.kind == lateSet || t.kind == lateDelete {
		return true, 0
	}
	return true, max(winnerMs, o.tombstoneMs)
}

// readOutcome reads the trial's item from all owners.
func (w *lateWorkload) readOutcome(t *lateTrial) (o lateOutcome, err error) {
	nodes := w.in.survivingNodes()
	if t.kind == lateReset {
		ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
		defer cancel()
		o.count, err = w.counter(nodes[0], t).Value(ctx, client.R(client.All), client.Strict())
		return o, err
	}
	got, err := w.readFinal(nodes[0], &pb.GetRequest{
		Bucket: t.key.Bucket, Key: keyOf(t.key), Options: &pb.ReadOptions{R: replicaCountLevel(3), Mode: quorumMode(true)},
	})
	if o.versions = got.GetVersions(); err != nil || len(o.versions) > 0 || t.kind != lateLWWDelete {
		return o, err
	}
	// A read does not return a lone tombstone. If it was purged, it had at least the timestamp of the later write.
	o.tombstoneMs = dotOf(t.later.GetDot()).HLC.Millis()
	for _, i := range nodes {
		state, err := w.c.runningNode(i).Store().Get(context.Background(), w.storageKey(t.key))
		if err != nil {
			return o, err
		}
		for _, v := range state.Versions {
			o.tombstoneMs = max(o.tombstoneMs, v.Dot.HLC.Millis())
		}
	}
	return o, nil
}
