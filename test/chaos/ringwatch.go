package chaos

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/check/ringlog"
	"github.com/starling-db/starling/test/history"
)

const (
	ringPollInterval = 500 * time.Millisecond
	ringPollTimeout  = time.Second
)

// ringWatcher records when items change owners. It calls the Cluster service directly, because the
// client library omits the epoch that each member reports. It polls only one node: an observation
// needs every member to be up, so failing over to another node would not help.
type ringWatcher struct {
	conn      *grpc.ClientConn
	start     time.Time // time 0 of the history
	bucketIDs map[string]uint64
	log       ringlog.Log
}

// newRingWatcher returns a watcher that asks the node at addr. The caller must close its conn.
func newRingWatcher(addr string, start time.Time) (*ringWatcher, error) {
	params := grpc.ConnectParams{MinConnectTimeout: ringPollTimeout}
	params.Backoff.BaseDelay, params.Backoff.MaxDelay = ringPollInterval, ringPollInterval
	conn, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(params))
	return &ringWatcher{conn: conn, start: start, bucketIDs: map[string]uint64{}}, err
}

func (w *ringWatcher) run(ctx context.Context) {
	for w.observe(ctx); workers.Sleep(ctx, ringPollInterval); {
		w.observe(ctx)
	}
}

// observe adds an observation to the log, unless a member does not answer or the epoch changes.
func (w *ringWatcher) observe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, ringPollTimeout)
	defer cancel()
	o := ringlog.Observation{Start: time.Since(w.start)}
	cluster := pb.NewClusterClient(w.conn)
	described, err := cluster.DescribeRing(ctx, &pb.DescribeRingRequest{})
	if err != nil {
		return
	}
	current, err := cluster.Ring(ctx, &pb.RingRequest{WidePlacements: true})
	if err != nil {
		return
	}
	if o.Epoch, err = ring.DecodeEpoch(current.GetEpoch()); err != nil {
		return
	}
	streaming := map[ring.NodeID]bool{}
	for _, m := range described.GetMembers() {
		p := m.GetProgress()
		if p == nil || p.GetEpoch() != o.Epoch.Number {
			return
		}
		streaming[ring.NodeID(m.GetId())] = p.GetRangesDone() < p.GetRanges()
		o.HasHints = o.HasHints || p.GetHints() > 0
	}
	for _, b := range current.GetBuckets() {
		w.bucketIDs[b.GetName()] = b.GetId()
	}
	o.End, o.Oldest = time.Since(w.start), o.Epoch.Number
	o.IsStreaming = func(owner ring.NodeID, _, _ int) bool { return streaming[owner] }
	w.log = append(w.log, o)
}

// ownerChanges returns the owner changes for the operations of a run. The watcher must have stopped.
func (w *ringWatcher) ownerChanges(run *history.Run) []history.OwnerChange {
	return w.log.OwnerChanges(run, w.bucketIDs)
}

// countExemptReads returns the number of successful strict reads that have no freshness guarantee, and
// the total number of successful strict reads.
func countExemptReads(run *history.Run) (exempt, all int) {
	checked := 0
	for _, it := range item.SplitByKey(run) {
		for _, read := range it.Reads {
			if read.Strict {
				all++
			}
		}
		for _, g := range it.ReadGroups() {
			for _, read := range g.Reads {
				if read.Strict {
					checked++
				}
			}
		}
	}
	return all - checked, all
}
