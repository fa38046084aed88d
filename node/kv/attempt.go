package kv

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// These ages decide only whether an undeclared attempt marks its request ID, which keeps a copy of the write from
// reappearing as a sibling. What keeps it from undoing a later write is its causal.Proof.
const (
	// maxFreshIDAge is the age up to which a request ID counts as new. It is below the shortest timeout of the Go client.
	maxFreshIDAge = 50 * time.Millisecond
	// maxFreshBatchAge is the equivalent for a batch, which takes longer to build and send.
	maxFreshBatchAge = time.Second
)

// origin says how a write has reached this node.
type origin struct {
	session *sessiontoken.Token // nil unless the write has session guarantees
	inBatch bool
	// generatedID is set if the client has sent no request ID.
	generatedID bool
}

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

// checkExpiry rejects a promise that outlasts every request ID, which is probably in the wrong unit.
func (s *Service) checkExpiry(expiresMillis int64) error {
	if expiresMillis == 0 {
		return nil
	}
	now := s.clock.WallTime()
	if expiresMillis < 0 || expiresMillis > now.Add(causal.RetryWindow+s.clock.MaxOffset()).UnixMilli() {
		return invalidArgument("invalid expiry of the promise: got %d, want a Unix time in milliseconds that is at most "+
			"%v after the node's time, %d", expiresMillis, causal.RetryWindow, now.UnixMilli())
	}
	return nil
}

// classifyAttempt decides whether w marks its request ID, and how it proves that its call is still open.
func (s *Service) classifyAttempt(w *write, attempt pb.Attempt, from origin) {
	id, expires := w.Write.RequestID, w.options.GetExpiresMs()
	w.inBatch = from.inBatch
	w.Write.Proof = causal.Proof{
		Effect: s.effectOf(w), Promise: promiseOf(w, attempt, from), ExpiresMillis: cmp.Or(expires, id.DefaultExpiry()),
	}
	freshAge := maxFreshIDAge
	if from.inBatch {
		freshAge = maxFreshBatchAge
	}
	if attempt == pb.Attempt_ATTEMPT_RETRY {
		w.Write.Attempt = causal.DeclaredRetry
	} else if attempt == pb.Attempt_ATTEMPT_UNSPECIFIED && w.Policy.UsesMarks() && !w.TTLUpdate.IsTouch() &&
		s.clock.WallTime().UnixMilli()-id.Millis() > freshAge.Milliseconds() {
		w.Write.Attempt = causal.SuspectedRetry
	}
}

// effectOf returns the part of w that its coordinator must prove. See also submitOverwrite.
func (s *Service) effectOf(w *write) causal.Effect {
	switch {
	case w.TTLUpdate.IsTouch() && !s.membersProveAttempts():
		return causal.ReadEffect // see proveRead
	case w.TTLUpdate.IsTouch(), w.Policy == causal.LastWriteWins, w.Policy == causal.AddWins && !w.Write.Tombstone:
		return causal.TimestampEffect
	case w.TTLUpdate != nil, w.Policy == causal.Counter:
		return causal.ReadEffect
	}
	return causal.NoEffect
}

// membersProveAttempts reports whether every node checks promises, and logs touches for lookups.
func (s *Service) membersProveAttempts() bool {
	return s.clusterMetadata.Snapshot().MembersSupport(metadata.ProofsFeatureLevel)
}

func promiseOf(w *write, attempt pb.Attempt, from origin) causal.Promise {
	hasExpiry := w.options.GetExpiresMs() != 0
	switch {
	case from.generatedID && hasExpiry:
		return causal.OnlyPromised
	case from.generatedID:
		return causal.OwnPromise
	case hasExpiry, attempt == pb.Attempt_ATTEMPT_FIRST:
		return causal.Promised
	case attempt == pb.Attempt_ATTEMPT_RETRY:
		return causal.Unpromised
	case ring.IsLocal(w.W), isWeakerLevel(w.W, ring.Majority, w.N):
		// A lookup would need all owners, or another datacenter, which is what these levels decline to wait for.
		return causal.Promised
	}
	return causal.Undeclared
}

// withAttempt returns a copy of a forwarded write that declares a retry, or has an expiry, or both.
func withAttempt(m *peerpb.Forward, isRetry bool, expiresMillis int64) *peerpb.Forward {
	m = cloneSharingValue(m) // an earlier attempt may still be reading it
	if put := m.GetPut(); put != nil && isRetry {
		put.Attempt = pb.Attempt_ATTEMPT_RETRY
	} else if deleted := m.GetDelete(); deleted != nil && isRetry {
		deleted.Attempt = pb.Attempt_ATTEMPT_RETRY
	}
	if expiresMillis != 0 {
		mutableOptions(m).ExpiresMs = expiresMillis
	}
	return m
}

// cloneSharingValue is like proto.CloneOf, but does not copy the value of a put.
func cloneSharingValue(m *peerpb.Forward) *peerpb.Forward {
	put := m.GetPut()
	if put == nil {
		return proto.CloneOf(m)
	}
	return &peerpb.Forward{
		BucketId: m.BucketId, Priority: m.Priority, InBatch: m.InBatch, OnlyPromised: m.OnlyPromised, Basis: m.Basis,
		Request: &peerpb.Forward_Put{Put: &pb.PutRequest{
			Bucket: put.Bucket, Key: put.Key, Value: put.Value, Context: put.Context, RequestId: put.RequestId,
			Options: proto.CloneOf(put.Options), Ttl: put.Ttl, Attempt: put.Attempt,
		}},
	}
}
