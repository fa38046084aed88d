package kv

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxRetriesWithNewID is the maximum number of times that a write is retried with a new request id.
const maxRetriesWithNewID = 5

// withNewIDRetry wraps done so that a write that fails with REQUEST_TOO_OLD is dispatched again
// with a new request id. It is used only if this node generated the id.
//
// An item remembers a limited number of request ids to detect duplicates. If it is written
// frequently through several coordinators, even a first attempt can be rejected as too old. So can
// a forward that has outlasted its promise. The retry is safe: had there been another attempt with the
// same id, the error would have been OUTCOME_UNKNOWN.
func (s *Service) withNewIDRetry(
	ctx context.Context, w *write, forward *peerpb.Forward, done func(*pb.PutResponse, error),
) func(*pb.PutResponse, error) {
	return func(resp *pb.PutResponse, err error) {
		if err == nil || !rpcerr.From(err).RequestIDEvicted() {
			done(resp, err)
			return
		}
		id, err := s.ensureRequestID(nil)
		if err != nil {
			done(nil, err)
			return
		}
		next, forward := *w, proto.CloneOf(forward)
		next.Write.RequestID, next.numIDRetries = causal.RequestID(id), w.numIDRetries+1
		switch {
		case w.Write.Tombstone:
			forward.GetDelete().RequestId = id
		case w.TTLUpdate.IsTouch():
			forward.GetTouch().RequestId = id
		default:
			forward.GetPut().RequestId = id
		}
		s.workers.Go(func() { s.submitWrite(ctx, &next, forward, done) })
	}
}
