package humanize

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
)

// DatacenterLag summarizes the replication lag of all buckets for the loss of one datacenter.
type DatacenterLag struct {
	Datacenter string
	// Lag is the highest lag, "unknown", or "-" if no bucket has replicas elsewhere.
	Lag string
	// Note gives the reason for the lag, and names the buckets that need attention. It may be empty.
	Note string
	// Severity is red if a bucket exceeds its RPO, and yellow if the lag is unknown or held back.
	Severity client.Severity
}

// ReplicationLags returns one summary per datacenter.
func ReplicationLags(s *client.Status) (out []DatacenterLag) {
	lags, first := s.Replication, 0
	for i, l := range lags {
		if i+1 == len(lags) || lags[i+1].Datacenter != l.Datacenter {
			out = append(out, datacenterLag(lags[first:i+1]))
			first = i + 1
		}
	}
	if silent := s.SilentDatacenters; len(silent) > 0 && len(out)-len(silent) > 1 {
		for i, l := range out {
			if !slices.Contains(silent, l.Datacenter) {
				out[i] = l.unknownWithout(silent)
			}
		}
	}
	return out
}

// unknownWithout describes a datacenter that keeps replicating to another while further ones are silent.
// Its bound stands still, and so says nothing about that replication.
func (l DatacenterLag) unknownWithout(silent []string) DatacenterLag {
	if l.Lag == "-" || l.Lag == "unknown" {
		return l
	}
	note := fmt.Sprintf("at most %s, because %s may have unreported writes", l.Lag, strings.Join(silent, ", "))
	l.Lag, l.Note = "unknown", strings.TrimSuffix(note+"; "+l.Note, "; ")
	return l
}

func datacenterLag(lags []client.ReplicationLag) DatacenterLag {
	var worst *client.ReplicationLag
	var unreplicated, aboveRPO, notes []string
	for _, l := range lags {
		if l.ExceedsRPO() {
			aboveRPO = append(aboveRPO, l.Bucket)
		}
		if l.Unreplicated {
			unreplicated = append(unreplicated, l.Bucket)
		} else if worst == nil || l.SafeBefore.Before(worst.SafeBefore) {
			worst = &l
		}
	}
	out := DatacenterLag{Datacenter: lags[0].Datacenter, Severity: client.Green}
	switch {
	case worst == nil:
		out.Lag = "-"
	case worst.SafeBefore.IsZero():
		out.Lag = "unknown"
		out.Severity = client.Yellow
	default:
		out.Lag = cmp.Or(Duration(worst.Lag), "0s")
	}
	if worst != nil && worst.Reason != "" {
		notes = append(notes, worst.Reason)
		out.Severity = client.Yellow
	}
	if len(aboveRPO) > 0 {
		notes = append(notes, "RPO not met: "+firstBuckets(aboveRPO))
		out.Severity = client.Red
	}
	if len(unreplicated) > 0 {
		notes = append(notes, "no replica elsewhere: "+firstBuckets(unreplicated))
	}
	out.Note = strings.Join(notes, "; ")
	return out
}

func firstBuckets(names []string) string {
	const limit = 3
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}

// QuorumMode returns "strict" or "sloppy", for the requests to b that do not choose a mode.
func QuorumMode(b client.Bucket) string {
	if b.Strict || b.Conflict == client.ConflictLinearizable {
		return client.ModeStrict.String()
	}
	return client.ModeSloppy.String()
}
