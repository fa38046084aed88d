package kv

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// maxFreshIDAge is the age up to which a request ID counts as a first attempt if the client does not say.
	// It is below the shortest timeout of the Go client.
	maxFreshIDAge = 50 * time.Millisecond
	// maxFreshBatchAge is the equivalent for a batch, which takes longer to build and send, except under
	// last-write-wins. It also limits the time for which a declared first attempt is assumed to be the only one.
	maxFreshBatchAge = time.Second
)

// checkAttempt validates the attempt field of a client's write. It returns the value to use.
func checkAttempt(attempt pb.Attempt, requestID []byte) (pb.Attempt, error) {
	switch {
	case attempt < 0 || attempt > pb.Attempt_ATTEMPT_RETRY:
		return attempt, invalidArgument("invalid attempt %d: must be ATTEMPT_FIRST or ATTEMPT_RETRY", attempt)
	case len(requestID) > 0:
		return attempt, nil
	case attempt == pb.Attempt_ATTEMPT_RETRY:
		return attempt, invalidArgument("a retry needs the request ID of its first attempt")
	}
	return pb.Attempt_ATTEMPT_FIRST, nil // this node generates the ID
}

// attemptInBatch returns the attempt field for an item of a batch that arrived at the given time.
func attemptInBatch(policy causal.Policy, attempt pb.Attempt, requestID []byte, arrival time.Time) pb.Attempt {
	// Under last-write-wins, a late first attempt is refused unless a majority of the owners answers, and its client
	// must send a new request ID. Only a client that declares its attempts knows that this is safe.
	if policy != causal.LastWriteWins && attempt == pb.Attempt_ATTEMPT_UNSPECIFIED && len(requestID) > 0 {
		if id, err := causal.ParseRequestID(requestID); err == nil && idAge(id, arrival) <= maxFreshBatchAge {
			return pb.Attempt_ATTEMPT_FIRST
		}
	}
	return attempt
}

func idAge(id causal.RequestID, now time.Time) time.Duration {
	return now.Sub(time.UnixMilli(id.Millis()))
}

// classifyAttempt decides whether w needs a lookup of its request ID, now or after a delay.
func (s *Service) classifyAttempt(ctx context.Context, policy causal.Policy, w *causal.Write, attempt pb.Attempt) {
	now := s.clock.WallTime()
	age := idAge(w.RequestID, now)
	switch {
	case attempt == pb.Attempt_ATTEMPT_RETRY:
		w.Attempt = causal.DeclaredRetry
	case attempt != pb.Attempt_ATTEMPT_FIRST && age > maxFreshIDAge:
		w.Attempt = causal.SuspectedRetry
	case policy == causal.LastWriteWins:
		// Even a first attempt would overwrite newer writes if its retry had overtaken it. The client sends that
		// when its timeout ends, which the deadline does not show if the request has waited in a socket.
		patience := maxFreshIDAge
		if deadline, ok := ctx.Deadline(); ok && attempt == pb.Attempt_ATTEMPT_FIRST {
			patience = min(max(time.Until(deadline), patience), maxFreshBatchAge)
		}
		until := now.Add(patience - max(age, 0)).UnixMilli()
		if attempt == pb.Attempt_ATTEMPT_FIRST {
			w.TimeoutMillis = until
		}
		// If the ID predates this node's last start, pause or reconnection to a peer, the node may have
		// missed a retry and the writes that followed it. Even a declared first attempt then needs a
		// lookup.
		if age > s.cluster.SinceOutage() || w.Context.HasRequestID(w.RequestID) {
			w.Attempt = causal.SuspectedRetry
		} else {
			w.UnseenUntilMillis = until
		}
	}
}

// expiresSoon reports whether w has used up half of the time in which it needs no lookup. One read for a whole
// batch is then cheaper than a lookup for each item that expires while it waits.
func expiresSoon(w *causal.Write, now time.Time) bool {
	return w.UnseenUntilMillis != 0 && time.UnixMilli(w.UnseenUntilMillis).Sub(now) < idAge(w.RequestID, now)
}

// mayMissOtherAttempt reports whether another attempt of w may have been acknowledged, although a read that has just
// ended did not find it.
func (s *Service) mayMissOtherAttempt(w *write, read preRead) bool {
	// No client has an ID that this node generated.
	if !w.bucket.Policy.UsesMarks() && w.bucket.Policy != causal.Counter || w.idRetriesLeft > 0 {
		return false
	}
	// A client leaves a slow first attempt open beside its retry, so even that attempt can be the last to read.
	switch age := idAge(w.Write.RequestID, s.clock.WallTime()); {
	case w.Write.Attempt == causal.DeclaredRetry:
		return w.W != ring.EachQuorum && (!w.Strict || ring.IsLocal(w.W) || isWeakerLevel(w.W, ring.Majority, w.bucket.N))
	case read.hadQuorum:
		// A shorter limit would add a lookup to the writes of a hot item just when the cluster is slow.
		return age > maxFreshBatchAge
	default:
		// Within the clock offset, the ID's age may only show that the client's clock is slow.
		return read.took > maxFreshIDAge || age > s.clock.MaxOffset()
	}
}

// asRetry returns a copy of a forwarded write that says that it is a retry. Its coordinator then cannot tell that
// the client's first attempt has timed out, so such a write becomes strict to keep fallbacks out of its lookup.
func asRetry(m *peerpb.Forward, hasTimedOut bool) *peerpb.Forward {
	m = proto.CloneOf(m) // an earlier attempt may still be reading it
	adjust := func(o *pb.WriteOptions) *pb.WriteOptions {
		if hasTimedOut {
			o = cmp.Or(o, new(pb.WriteOptions))
			o.Mode = pb.QuorumMode_QUORUM_MODE_STRICT
		}
		return o
	}
	if put := m.GetPut(); put != nil {
		put.Attempt, put.Options = pb.Attempt_ATTEMPT_RETRY, adjust(put.Options)
	} else if deleted := m.GetDelete(); deleted != nil {
		deleted.Attempt, deleted.Options = pb.Attempt_ATTEMPT_RETRY, adjust(deleted.Options)
	}
	return m
}
