package kv

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/ring"
)

// sendCommitted sends changes that are known to have taken effect.
//
// A change is late if it is older than the start of the feed. It may have been replaced before that
// start, and a consumer that began with a scan has no tombstone to tell it so. A late change is
// therefore brought up to date first.
func (w *watcher) sendCommitted(items []archivedItem) error {
	var late []archivedItem
	timely := items[:0]
	for _, item := range items {
		if len(item.state.Versions) > 0 && item.state.MaxHLC() <= w.start {
			late = append(late, item)
		} else {
			timely = append(timely, item)
		}
	}
	if err := w.sendChanges(timely); err != nil {
		return err
	}
	return w.readAndSend(late, w.updateLateChange)
}

// updateLateChange returns the state of a late change, or the state that has replaced it.
func (w *watcher) updateLateChange(ctx context.Context, late archivedItem) (causal.State, error) {
	b, err := w.refreshBucket(ctx)
	if err != nil {
		return causal.State{}, err
	}
	get := w.s.coordinator.Get
	if b.Policy == causal.Linear {
		get = w.s.coordinator.GetLinearizable
	}
	ctx, cancel := context.WithTimeout(ctx, w.s.cfg.RequestTimeout)
	defer cancel()
	result, err := get(ctx, coordinator.GetRequest{
		Item: late.key, Group: b.ReplicationGroup, R: ring.Majority, Policy: b.Policy, Sync: b.Sync,
		Accepts: coordinator.AnyStaleResult, // it is merged with the change, so it can only be newer
	})
	if admission.IsLargeReadRejection(err) {
		return causal.State{}, err
	}
	if err != nil { // an item whose owners stay down must not stop the feed
		return late.state, nil
	}
	current := result.State
	if b.Policy != causal.Linear { // the change may not have reached the owners yet
		current = causal.MergeKeepingTouches(b.Policy, current, late.state.WithoutWatermarks())
	}
	if !hasClientWrite(current) { // the tombstone has been purged
		newest := late.state.Versions[len(late.state.Versions)-1]
		return causal.State{Versions: []causal.Version{{Dot: newest.Dot, Tombstone: true}}}, nil
	}
	return current, nil
}
