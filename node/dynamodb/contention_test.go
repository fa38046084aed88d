package dynamodb

import (
	"testing"
	"time"
)

func TestContentionExpiresAndIsBounded(t *testing.T) {
	var q writeQueues
	now := time.Now()
	for i := range uint64(3 * maxContendedItems) {
		item := itemID{bucketID: i}
		if q.isContended(item, now) {
			t.Fatalf("item %d is contended without a conflict", i)
		}
		q.recordConflict(item, now)
		if !q.isContended(item, now.Add(contentionPeriod-1)) || q.isContended(item, now.Add(contentionPeriod)) {
			t.Fatalf("item %d is not contended for exactly %v", i, contentionPeriod)
		}
		if len(q.lastConflict) > maxContendedItems {
			t.Fatalf("%d items are tracked", len(q.lastConflict))
		}
	}
}
