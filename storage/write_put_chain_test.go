package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// newChain returns single writes of one item in a Siblings bucket.
func (s *testStore) newChain(k Key, values ...string) (puts []PutRequest) {
	for _, v := range values {
		puts = append(puts, PutRequest{Key: k, Write: s.newWrite(v)})
	}
	return puts
}

func TestChainOfLargeItemNeedsItsOwnBatch(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem(), withItemCache(-1)), testKey("hot", "")
	large := strings.Repeat("v", 4*maxSingleWriteItemBytes)
	s.put(t, k, s.newWrite("replaced"))
	chain := s.newChain(k, "w", "x")
	chain[0].Write.Context = s.get(t, k).Context()
	s.put(t, k, s.newWrite(large))
	mixed := append(s.newChain(testKey("other", ""), "v"), chain...)
	sortPuts(mixed)
	if n := countWritten(s.putBatch(t, mixed)); n != 1 {
		t.Fatalf("a batch of two items wrote %d puts, want only that of the small item", n)
	}
	for _, r := range s.putBatchAndCheckRecords(t, chain) {
		wantValues(t, r.State, large+",w,x")
	}
}

func TestChainKeepsEachVersion(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("hot", "")
	chain := s.newChain(k, "a", "replaces a", "b")
	chain[1].Write.Context = causal.NewPast(nil, []causal.RequestID{chain[0].Write.RequestID})
	if s.putBatchAndCheckRecords(t, chain)[1].Written {
		t.Error("a put has replaced a version of its own chain")
	}
	wantValues(t, s.get(t, k), "a,b")
}

func TestChainRecognizesIDThatItEvicts(t *testing.T) {
	for _, policy := range []causal.Policy{causal.Siblings, causal.LastWriteWins} {
		s, k := openTestStore(t, vfs.NewMem()), testKey("hot", "")
		overwrite := func() PutRequest {
			s.time.advance(time.Millisecond)
			p := PutRequest{Key: k, Policy: policy, Write: s.newWrite("v")}
			p.Write.Context = s.get(t, k).Context()
			return p
		}
		for range 150 {
			s.putBatch(t, []PutRequest{overwrite()})
		}
		repeated := PutRequest{Key: k, Policy: policy, Write: causal.Write{RequestID: s.get(t, k).Context().Replaced()[0]}}
		if s.putBatch(t, []PutRequest{overwrite(), repeated})[1].Written {
			t.Errorf("%v: a write was applied twice", policy)
		}
	}
}

func TestChainedDeleteAdmitsNoValueToFullDisk(t *testing.T) {
	mem := vfs.NewMem()
	s := openWithDiskReserve(t, mem)
	setFreeDiskBytes(mem, testDiskReserve*9/10)
	s.engine.space.poll(0)
	chain := s.newChain(testKey("hot", ""), "value", "", "")
	chain[1].Write.Tombstone, chain[2].Write.Tombstone = true, true
	if n := countWritten(s.putBatchAndCheckRecords(t, chain)); n != 0 {
		t.Errorf("wrote %d puts of a chain with a value, want 0", n)
	}
	if n := countWritten(s.putBatchAndCheckRecords(t, chain[1:])); n != 2 {
		t.Errorf("wrote %d of 2 deletes", n)
	}
}

// The second put replaces the first, but an older sibling keeps the number of versions up.
func TestChainKeepsEachVersionBesideASibling(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("hot", "")
	s.put(t, k, s.newWrite("sibling"))
	chain := s.newChain(k, "a", "replaces a")
	chain[1].Write.Context = causal.NewPast(nil, []causal.RequestID{chain[0].Write.RequestID})
	if s.putBatchAndCheckRecords(t, chain)[1].Written {
		t.Error("a put has replaced a version of its own chain")
	}
}

// Under Siblings, only single writes form a chain.
func TestClientBatchFormsNoChain(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	puts := s.newChain(testKey("hot", ""), "a", "b")
	puts[0].FromClientBatch, puts[1].FromClientBatch = true, true
	if got := s.putBatchAndCheckRecords(t, puts); !got[0].Written || got[1].Written {
		t.Errorf("the puts were written: %t and %t, want only the first", got[0].Written, got[1].Written)
	}
}
