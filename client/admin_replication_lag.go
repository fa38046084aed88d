package client

import (
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ReplicationLag bounds the writes that a bucket loses if a datacenter is lost. The other
// datacenters still report it after the loss, until the lost nodes are removed.
type ReplicationLag struct {
	// Datacenter is the datacenter that is assumed to be lost.
	Datacenter string
	// Bucket is the name of the bucket.
	Bucket string
	// SafeBefore is the bound: every write that was acknowledged before this time is on the disk of
	// an owner in another datacenter. It is the zero time if no bound is known.
	SafeBefore time.Time
	// Lag is the age of SafeBefore. It is meaningful only if SafeBefore is set.
	Lag time.Duration
	// Unreplicated is true if some or all of the bucket's items have no owner in another datacenter.
	Unreplicated bool
	// Reason explains why the bound is unknown or does not advance. It may be empty.
	Reason string
	// RPO is the bucket's recovery point objective, or 0 if it has none.
	RPO time.Duration
}

// ExceedsRPO reports whether the bucket has an RPO and replicas in other datacenters, and its lag is
// unknown or above that RPO.
func (l ReplicationLag) ExceedsRPO() bool {
	if l.RPO == 0 || l.Unreplicated {
		return false
	}
	return l.SafeBefore.IsZero() || l.Lag > l.RPO
}

func replicationLagsFromProto(status *pb.StatusResponse) (lags []ReplicationLag) {
	for _, l := range status.Replication {
		lag := ReplicationLag{
			Datacenter: l.Datacenter, Bucket: l.Bucket, Unreplicated: l.Unreplicated, Reason: l.Reason,
			RPO: durationFromMillis(l.RpoMs),
		}
		if l.SafeBeforeMs != 0 {
			lag.SafeBefore = time.UnixMilli(l.SafeBeforeMs)
			lag.Lag = durationFromMillis(max(status.ServerTimeMs-l.SafeBeforeMs, 0))
		}
		lags = append(lags, lag)
	}
	return lags
}
