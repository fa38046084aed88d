package kv

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxAcknowledgmentDelay bounds the time from a version's timestamp to its acknowledgment. A write can be
// retried with its original timestamp for up to a minute.
const maxAcknowledgmentDelay = 90 * time.Second

// carrySessionAcrossLosses returns an error if the session may have observed a version that an accepted
// loss has removed. Otherwise, it advances the token past the losses, so that it is checked only once, and
// may then observe the old versions that survived.
func carrySessionAcrossLosses(snap *metadata.Snapshot, token *sessiontoken.Token) error {
	observedUntil := token.MaxObservedHLC()
	for _, loss := range snap.Losses() {
		at := causal.HLC(loss.GetAcceptedHlc())
		began := observedUntil != 0
		if began && observedUntil < at {
			if b := bucketWithLostVersions(snap, loss, token); b != nil {
				return fmt.Errorf("%w: it may have seen writes to bucket %q that the cluster gave up at %s",
					sessiontoken.ErrInvalid, b.Name, at.Time().UTC().Format(time.RFC3339))
			}
		}
		token.Observe(at)
	}
	return nil
}

// bucketWithLostVersions returns a bucket that may have lost a version that the session observed, or nil.
func bucketWithLostVersions(snap *metadata.Snapshot, loss *pb.AcceptedLoss, token *sessiontoken.Token) *metadata.Bucket {
	for _, affected := range loss.GetAffected() {
		safeUntil := causal.NewHLC(max(affected.GetSafeBeforeMs()-maxAcknowledgmentDelay.Milliseconds(), 0), 0)
		onlyWeakWrites := affected.GetExtent() == pb.LossExtent_LOSS_EXTENT_WEAK_WRITES
		for _, id := range affected.GetBucketIds() {
			b, exists := snap.BucketByID(id)
			if !exists || b.Policy == causal.Linear { // tokens do not track linearizable items
				continue
			}
			lost := sessiontoken.Loss{Bucket: id, SafeUntil: safeUntil, MajoritySurvives: onlyWeakWrites && b.W == ring.Majority}
			if token.MayHaveObserved(lost) {
				return b
			}
		}
	}
	return nil
}
