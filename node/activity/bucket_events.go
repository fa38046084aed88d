package activity

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// RecordBucketEvent records a change of a bucket or an index that this node has handled. uncertain means
// that the change may not have taken effect.
func (r *Recorder) RecordBucketEvent(user, bucket, change string, uncertain bool) {
	e := &pb.BucketEvent{
		TimeMs: r.now().UnixMilli(), Node: r.node, User: boundedText(user), Bucket: boundedText(bucket),
		Change: boundedText(change), Uncertain: uncertain,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// A retry replaces its interrupted attempt, so that the retries during an outage do not fill the buffer.
	for i, last := range slices.Backward(r.bucketEvents) {
		if last.GetBucket() != e.Bucket {
			continue
		}
		if last.GetUncertain() && last.GetUser() == e.User && last.GetChange() == e.Change {
			r.bucketEvents = slices.Delete(r.bucketEvents, i, i+1)
		}
		break
	}
	r.bucketEvents = appendBounded(r.bucketEvents, e)
}

// BucketEvents returns the changes that this node has handled, newest first. The caller must not modify
// the events.
func (r *Recorder) BucketEvents() *pb.BucketEvents {
	r.mu.Lock()
	defer r.mu.Unlock()
	events := slices.Clone(r.bucketEvents)
	slices.Reverse(events)
	return &pb.BucketEvents{Events: events}
}

// bucketEventTotals accumulates the bucket events of several nodes.
type bucketEventTotals struct {
	events       []*pb.BucketEvent // up to maxEvents, newest first
	missingNodes []string          // names of the nodes whose reply had no list
}

func (t *bucketEventTotals) add(reply *peerpb.ReadActivityReply) {
	if reply.GetBucketEvents() == nil {
		t.missingNodes = append(t.missingNodes, reply.GetResources().GetName())
		return
	}
	t.events = append(t.events, reply.GetBucketEvents().GetEvents()...)
	slices.SortStableFunc(t.events, func(a, b *pb.BucketEvent) int { return cmp.Compare(b.GetTimeMs(), a.GetTimeMs()) })
	t.events = t.events[:min(len(t.events), maxEvents)]
}

// BucketEvents returns the merged bucket events. unresponsive names the nodes that did not reply.
func (m *Merger) BucketEvents(unresponsive []string) *pb.BucketEvents {
	return &pb.BucketEvents{Events: m.bucketEvents.events, Missing: sortedNames(unresponsive, m.bucketEvents.missingNodes)}
}
