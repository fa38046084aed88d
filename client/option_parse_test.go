package client

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestParseLevel(t *testing.T) {
	for text, want := range map[string]Level{
		"one": One, "Two": Two, "three": Three, "QUORUM": Quorum, "all": All, "1": One, "5": Replicas(5),
		"local_one": LocalOne, "LOCAL_quorum": LocalQuorum, "each_quorum": EachQuorum,
	} {
		got, err := ParseLevel(text)
		if err != nil || got != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
		if back, err := ParseLevel(got.String()); err != nil || back != want {
			t.Errorf("%q does not round-trip through %q", text, got)
		}
		if back := levelFromProto(got.proto()); back != want {
			t.Errorf("%q becomes %v on the wire", text, back)
		}
	}
	for _, text := range []string{"", "0", "-1", "quorun", "99999999999", "1.5", "default"} {
		if got, err := ParseLevel(text); err == nil {
			t.Errorf("%q is %v", text, got)
		}
	}
	if Default.proto() != nil {
		t.Error("the default is not left to the bucket")
	}
	if n, ok := Replicas(0).proto().GetKind().(*pb.Consistency_Replicas); !ok || n.Replicas != 0 {
		t.Error("a wrong number must reach the server, which refuses it")
	}
}

func TestParseDurabilityAndConflict(t *testing.T) {
	if d, err := ParseDurability("memory"); err != nil || d != DurabilityMemory || d.String() != "memory" {
		t.Error(d, err)
	}
	if _, err := ParseDurability("disk"); err == nil {
		t.Error("ParseDurability accepted disk")
	}
	if c, err := ParseConflict("LWW"); err != nil || c != ConflictLWW || c.String() != "lww" {
		t.Error(c, err)
	}
	if _, err := ParseConflict("crdt"); err == nil {
		t.Error("ParseConflict accepted crdt")
	}
	if Mode(9).String() != "strict" || Durability(9).String() != "memory" || Liveness(9).String() != "unknown" {
		t.Error("values from newer servers must have a name")
	}
}

func FuzzParseContext(f *testing.F) {
	f.Add("")
	f.Add("AAEC_-8")
	f.Add("not base64!")
	f.Add("AAEC/+8=")
	f.Fuzz(func(t *testing.T, s string) {
		c, err := ParseContext(s)
		if err != nil {
			return
		}
		back, err := ParseContext(c.String())
		if err != nil || back != c || c.IsZero() != (len(c.Bytes()) == 0) {
			t.Fatalf("%q: %v, %v", s, back, err)
		}
	})
}

func FuzzTopology(f *testing.F) {
	f.Add([]byte{}, []byte("0123456789abcdef"), "addr")
	f.Add([]byte{1, 2, 3}, []byte("short"), "")
	f.Fuzz(func(t *testing.T, epoch, id []byte, addr string) {
		reply := &pb.RingResponse{
			Epoch:   epoch,
			Nodes:   []*pb.NodeAddress{{Id: id, ClientAddr: addr}, nil},
			Buckets: []*pb.Bucket{{Name: "b", Id: 1, N: 3}, nil},
		}
		topology, err := newTopology(reply, nil)
		if err != nil {
			return
		}
		topology.preferenceList("b", []byte("k"))
		topology.preferenceList("other", nil)
	})
}

func TestParseFailures(t *testing.T) {
	low, high := ring.NodeID{1}, ring.NodeID{2}
	got := parseFailures(map[string]string{
		"required": "2", "failed-" + high.String(): "late", "failed-" + low.String(): "gone",
		"failed-nobody": "?", "failed-": "",
	})
	if want := []ReplicaFailure{{low, "gone"}, {high, "late"}}; !slices.Equal(got, want) {
		t.Fatal(got)
	}
	if parseFailures(nil) != nil {
		t.Fatal("parseFailures(nil) is not nil")
	}
}

func TestRetryBudget(t *testing.T) {
	var b retryBudget
	for i := range maxRetryBurst {
		if !b.trySpendToken() {
			t.Fatalf("no retry after %d", i)
		}
	}
	if b.trySpendToken() {
		t.Fatal("more retries than the budget has")
	}
	for range 5 {
		b.recordSuccess()
	}
	if !b.trySpendToken() || b.trySpendToken() {
		t.Fatal("five deposits must allow exactly one retry")
	}
}

func TestServerClock(t *testing.T) {
	now := time.UnixMilli(1_000_000)
	c := serverClock{now: func() time.Time { return now }}
	if c.nowMillis() != 1_000_000 {
		t.Fatal("without a sample the estimate must be the local time")
	}
	c.addSample(5_000_000, now, now.Add(200*time.Millisecond))
	now = now.Add(1200 * time.Millisecond)
	if got := c.nowMillis(); got != 5_001_000 {
		t.Fatalf("%d", got)
	}
	c.addSample(9_000_000, now, now.Add(5*time.Second))
	if got := c.nowMillis(); got != 5_001_000 {
		t.Fatalf("a sample that took 5 s moves the estimate to %d", got)
	}
	c.addSample(0, now, now)
	if got := c.nowMillis(); got != 5_001_000 {
		t.Fatalf("a sample without a timestamp moves the estimate to %d", got)
	}
	for _, wrote := range []int64{5_001_300, 5_001_200, 9_000_000} { // the last is from a skewed clock
		c.observeWrite(&pb.Dot{Hlc: uint64(causal.NewHLC(wrote, 7))})
		if got := c.nowMillis(); got != 5_001_300 {
			t.Fatalf("after a write at %d the estimate is %d", wrote, got)
		}
	}
	now = now.Add(time.Second)
	if got := c.nowMillis(); got != 5_002_000 {
		t.Fatalf("%d", got)
	}
}

// A request ID that is ahead of all nodes would advance their clocks.
func TestServerClockIgnoresDelays(t *testing.T) {
	now, offset := time.UnixMilli(1_000_000), int64(4_000_000)
	c := serverClock{now: func() time.Time { return now }}
	for _, sample := range []struct {
		name                                    string
		clockStep, request, reply, wantEstimate int64 // in milliseconds; the estimate is relative to the node's clock
	}{
		{"a slow first request", 0, 700, 5, -5},
		{"a fast exchange", 0, 1, 1, -1},
		{"a slow request", 0, 700, 5, -1},
		{"a slow reply", 0, 5, 700, -1},
		{"a node that is ahead", 300, 2, 2, -2},
		{"a node that is behind", -300, 2, 2, 2},
	} {
		sent := now
		offset += sample.clockStep
		now = now.Add(time.Duration(sample.request+sample.reply) * time.Millisecond)
		c.addSample(sent.UnixMilli()+offset+sample.request, sent, now)
		now = now.Add(time.Second)
		if got := c.nowMillis() - now.UnixMilli() - offset; got != sample.wantEstimate {
			t.Errorf("after %s, the estimate is off by %d ms, want %d", sample.name, got, sample.wantEstimate)
		}
	}
}

// Another process outwaits an attempt with a caller's ID by a node's clock, so the Client's must not be ahead of it.
func TestFixedPromiseIsNeverAheadOfTheNode(t *testing.T) {
	now := time.UnixMilli(1_000_000)
	c := Through(nil)
	c.clock.now = func() time.Time { return now }
	c.clock.addSample(5_000_000, now.Add(-400*time.Millisecond), now) // the node may have read its clock just now
	c.clock.observeWrite(&pb.Dot{Hlc: uint64(causal.NewHLC(5_000_450, 0))})
	p := newRetryState(c, callSpec{promise: new(c.newPromise(t.Context(), requestSize{}, true, FirstAttempt))})
	if got := p.promiseAttempt(t.Context(), new(attemptHistory), now).expires; got != 5_000_500 {
		t.Errorf("the attempt expires at %d, want 5000500", got)
	}
}

func TestResultWithTombstoneSibling(t *testing.T) {
	r := Result{Versions: []Version{{Tombstone: true}, {Value: []byte("v")}}}
	if !r.Found() || !r.Siblings() {
		t.Errorf("%+v", r)
	}
	if k := NewKey("a\x00", "é").String(); k != `"a\x00"/"é"` {
		t.Error(k)
	}
}
