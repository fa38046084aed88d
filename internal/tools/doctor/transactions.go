package doctor

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/ring"
)

// stuckTransactionFindings reports the nodes that failed to recover abandoned transactions.
func stuckTransactionFindings(s *client.Status) (findings []Finding) {
	for _, n := range s.Nodes {
		t := n.Troubles
		if t == nil || t.StuckLocks == 0 && t.StuckRecords == 0 {
			continue
		}
		state := StateWarn
		if t.StuckLocks > 0 { // a stuck lock blocks its item; a stuck transaction record only takes up space
			state = StateFail
		}
		findings = append(findings, Finding{
			State: state,
			Message: fmt.Sprintf("%s cannot finish overdue transactions: it has %s and %s", n.Name,
				humanize.Plural(int(t.StuckLocks), "stuck lock", "stuck locks"),
				humanize.Plural(int(t.StuckRecords), "stuck record", "stuck records")),
			Help: "restart or replace the nodes that are down, and check this node's log; recovery needs " +
				"a majority of the replicas of each item and of its transaction record",
			Nodes: []string{n.Name},
		})
	}
	return findings
}

// txnRecordReplicationFindings warns if the internal bucket that stores transaction records has
// fewer replicas than some linearizable bucket. A failure could then make a record unavailable and
// leave its transaction's items locked, although the items still have a quorum.
func txnRecordReplicationFindings(buckets []client.Bucket) []Finding {
	at := slices.IndexFunc(buckets, func(b client.Bucket) bool { return b.Internal })
	if at < 0 {
		return nil
	}
	records, largest := buckets[at], buckets[at]
	for _, b := range buckets {
		if b.Conflict == client.ConflictLinearizable && b.N > largest.N {
			largest = b
		}
	}
	if largest.N == records.N {
		return nil
	}
	counts := strconv.Itoa(largest.N)
	if largest.N > ring.MaxReplicas {
		counts = largest.Datacenters.String()
	}
	return []Finding{{
		State: StateWarn,
		Message: fmt.Sprintf("the internal bucket %s has fewer replicas (%d) than bucket %s (%d), "+
			"so a failure that the latter tolerates can block its transactions and locked items",
			records.Name, records.N, largest.Name, largest.N),
		Help: "run starling cluster replicas " + quoteArgs(records.Name, counts) +
			", then run starling cluster plan",
	}}
}
