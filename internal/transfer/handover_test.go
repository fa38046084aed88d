package transfer

import (
	"testing"

	"github.com/starling-db/starling/storage"
)

// Merkle hashes exclude quarantined items, so equal hashes do not prove that an owner has one.
func TestHandoverCoversQuarantinedItems(t *testing.T) {
	r := newStreamFixture(t)
	former, owner := r.sources[nodeID(1)], r.sources[nodeID(2)]
	subranges := func() []storage.Transfer {
		whole, buckets := r.streamTask.Transfer, []uint64{bucket}
		remote, _ := rangeHashes(owner, buckets, whole)
		return differingSubranges(whole, handoverHashes(former, buckets, whole), remote)
	}
	r.putOnSources("shared", 10, 1, 2)
	if got := subranges(); len(got) != 0 {
		t.Fatalf("equal replicas differ in %v", got)
	}

	r.putOnSources("damaged", 10, 1)
	key := storageKey(bucket, "damaged")
	if err := former.FaultInjector().InjectCorruption(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	if done, err := former.Quarantine().AddCorruptRecord(t.Context(), storage.AppendKey(nil, key)); !done {
		t.Fatalf("the item was not quarantined: %v", err)
	}
	r.putOnSources("damaged", 10, 1) // the only copy of a write
	if got := subranges(); len(got) != 1 || key.Token < got[0].FirstToken || key.Token > got[0].LastToken {
		t.Errorf("the handover covers %v, which omits the quarantined item", got)
	}
}
