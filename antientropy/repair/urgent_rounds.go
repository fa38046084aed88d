package repair

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
)

// urgentRequestInterval is the pause between a node's requests for urgent rounds, and their timeout.
const urgentRequestInterval = time.Second

// RequestUrgent asks for a prompt watermark round of a partition, whichever node leads it. It does
// not block. Requests can be lost, so the caller must repeat them for as long as it needs a round.
func (r *Rounds) RequestUrgent(group, partition int) {
	r.urgentPartitions.Store(antientropy.GroupPartition{Group: group, Partition: partition}, nil)
	workers.Notify(r.urgentWake)
}

// sendUrgentRequests passes the requests of RequestUrgent on to the owners, until ctx is done.
func (r *Rounds) sendUrgentRequests(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.urgentWake:
		}
		for p := range r.urgentPartitions.Range {
			r.urgentPartitions.Delete(p)
			r.sendUrgentRequest(ctx, p.(antientropy.GroupPartition))
		}
		workers.Sleep(ctx, urgentRequestInterval)
	}
}

// sendUrgentRequest sends a request to all owners of p, because any of them may lead its rounds.
func (r *Rounds) sendUrgentRequest(ctx context.Context, p antientropy.GroupPartition) {
	epoch := r.opts.Metadata.Epoch()
	m := &peerpb.Attest{Expedite: true, Parts: antientropy.PartitionsToProto([]antientropy.GroupPartition{p})}
	if _, err := antientropy.PartitionsFromProto(epoch, m.Parts); err != nil {
		return // the ring has changed
	}
	ctx, cancel := context.WithTimeout(ctx, urgentRequestInterval)
	defer cancel()
	var calls sync.WaitGroup
	for _, id := range epoch.Owners(p.Partition, p.Group) {
		if r.MayBeUp(id) {
			calls.Go(func() { _, _ = roundPeer{rounds: r}.sendCloseTimestamp(ctx, id, epoch.Number, m) }) // best effort
		}
	}
	calls.Wait()
}

// scheduleUrgent handles a request that sendUrgentRequest sent in the given epoch.
func (r *Rounds) scheduleUrgent(epoch uint64, m *peerpb.Attest) error {
	current := r.opts.Metadata.Epoch()
	if err := r.opts.Peers.RequireSameEpoch(current, epoch); err != nil {
		return err
	}
	parts, err := antientropy.PartitionsFromProto(current, m.GetParts())
	if err != nil {
		return err
	}
	for _, p := range parts {
		r.leader.ScheduleUrgent(p)
	}
	return nil
}
