package agedarchive

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// These are the mean ages of the low watermark and of the tombstone GC threshold, with the default ten
// minutes between watermark rounds.
const (
	watermarkLag   = 5 * time.Minute
	gcThresholdLag = 15 * time.Minute
)

// bucket holds the current states of a bucket's items while the log is synthesized.
type bucket struct {
	name   string
	id     uint64
	policy causal.Policy
	states map[string]causal.State
}

func (b *bucket) storageKey(key string) storage.Key {
	return storage.Key{Bucket: b.id, Token: uint64(ring.TokenOf(b.id, []byte(key))), Partition: []byte(key)}
}

// apply performs a write as a client that has read the item, and returns the entries for the log.
func (b *bucket) apply(w Write, actor causal.Actor, random *rand.ChaCha8) []archive.Item {
	before, at := b.states[w.Key], causal.NewHLC(w.Time.UnixMilli(), 0)
	id, _ := causal.NewRequestID(at.Millis(), random) // ChaCha8 never fails
	write := causal.Write{RequestID: id, Value: []byte(w.Value(b.name)), Tombstone: w.IsDelete}
	if b.policy != causal.Linear {
		gcThreshold := causal.NewHLC(w.Time.Add(-gcThresholdLag).UnixMilli(), 0)
		before, _ = b.policy.Purge(before, gcThreshold, causal.PurgeBefore(gcThreshold, 0))
		write.Context = before.Context()
		b.states[w.Key], _ = causal.Mint(b.policy, before, actor, at, write)
		return []archive.Item{b.item(w.Key)}
	}
	ballot := causal.Ballot{Number: uint64(at), Actor: uint64(actor)}
	b.states[w.Key] = causal.ApplyRegisterWrite(before, causal.Dot{Actor: actor, HLC: at}, write, 0).WithBallot(ballot)
	proposal := b.item(w.Key)
	commitRecord := archive.Item{Bucket: b.id, Key: proposal.Key, State: causal.AppendState(nil, causal.State{Floor: at})}
	return []archive.Item{proposal, commitRecord}
}

func (b *bucket) item(key string) archive.Item {
	return archive.Item{
		Bucket: b.id, Key: storage.AppendRangeKey(nil, b.storageKey(key)), State: causal.AppendState(nil, b.states[key]),
	}
}

// itemsIn returns the items of a full backup's range, in key order.
func (b *bucket) itemsIn(r archive.Range) (items []archive.Item) {
	for key := range b.states {
		if leaf := storage.LeafOf(b.storageKey(key).Token); int(r.FirstLeaf) <= leaf && leaf <= int(r.LastLeaf) {
			items = append(items, b.item(key))
		}
	}
	slices.SortFunc(items, func(x, y archive.Item) int { return bytes.Compare(x.Key, y.Key) })
	return items
}
