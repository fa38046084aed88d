package chaos

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
)

// A write may take effect between the two final reads only if its outcome was unknown.
func TestReplaceFinalReads(t *testing.T) {
	key := history.Key{Bucket: "b", Partition: "k"}
	first := history.Version{Write: "first", Value: "1", Dot: causal.Dot{Actor: 1, HLC: 1}}
	second := history.Version{Write: "second", Value: "2", Dot: causal.Dot{Actor: 1, HLC: 2}}
	put := func(index int, v history.Version) history.Op {
		return history.Op{
			Index: index, Kind: history.Put, Key: key, Write: v.Write, Value: v.Value, Dot: v.Dot,
			Outcome: history.Done, Attempts: 1, Quorum: 2, Acks: 2, Strict: true, Blind: true,
		}
	}
	for _, acknowledged := range []bool{false, true} {
		ops := []history.Op{put(0, first), put(1, second)}
		ops[0].Start, ops[0].End, ops[1].Start, ops[1].End = 1, 2, 3, 4
		if !acknowledged {
			ops[1].Outcome, ops[1].Dot, ops[1].Acks = history.Unknown, causal.Dot{}, 0
		}
		run := &history.Run{
			Buckets: map[string]history.Bucket{"b": {Policy: history.Linear, N: 3}}, Ops: ops,
			Finals: []history.FinalState{{Key: key, Read: []history.Version{first}}},
		}
		if !replaceFinalReads(run, []history.FinalState{{Key: key, Read: []history.Version{second}}}) {
			t.Fatal("the final read was not replaced")
		}
		if violations := check.All(run); (len(violations) > 0) != acknowledged {
			t.Errorf("acknowledged: %t, violations: %v", acknowledged, violations)
		}
	}
}
