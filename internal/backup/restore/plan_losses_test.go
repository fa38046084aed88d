package restore

import (
	"testing"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestCrossLoss(t *testing.T) {
	second := func(n int64) causal.HLC { return causal.NewHLC(1000*n, 0) }
	accepted, effect := second(100), &pb.AffectedBuckets{SafeBeforeMs: 90_000}
	for name, c := range map[string]struct {
		at, replayFrom, lastBackupEnd, restoredAt int64
		includes, omits                           bool
	}{
		"only surviving writes":         {at: 80, replayFrom: 10, lastBackupEnd: 20},
		"between failure and loss":      {at: 95, replayFrom: 10, lastBackupEnd: 20, includes: true},
		"earlier full backup":           {at: 200, replayFrom: 10, lastBackupEnd: 20, includes: true},
		"later full backup":             {at: 200, replayFrom: 110, lastBackupEnd: 120, omits: true},
		"full backup in progress":       {at: 200, replayFrom: 10, lastBackupEnd: 120, includes: true, omits: true},
		"bucket restored after loss":    {at: 200, replayFrom: 150, lastBackupEnd: 160, restoredAt: 150},
		"bucket restored before a loss": {at: 200, replayFrom: 150, lastBackupEnd: 160, restoredAt: 50, omits: true},
	} {
		cut := cutTimes{second(c.at), second(c.replayFrom), second(c.lastBackupEnd), second(c.restoredAt)}
		if got := crossLoss(cut, accepted, effect); got.IncludesLostWrites != c.includes || got.OmitsLostWrites != c.omits {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
