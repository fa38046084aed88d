package causal

import (
	"bytes"
	"slices"
	"testing"
	"time"
)

// requestIDAt returns the nth request ID with the timestamp ms.
func requestIDAt(ms int64, n int) RequestID {
	r, err := NewRequestID(ms, bytes.NewReader([]byte{0, byte(n >> 8), 0, byte(n), 0, 0, 0, 0, 0, 0}))
	if err != nil {
		panic(err)
	}
	return r
}

// TestRegisterRetainsRequestIDs compares LookupRequest with a complete record of requests, under
// bursts of writes and rejections and with clock skew. A request that was applied or rejected must
// never be reported as unseen.
func TestRegisterRetainsRequestIDs(t *testing.T) {
	rng := newRand(7)
	var s State
	// The first attempt of a request in retried may still arrive late.
	decided, retried := map[RequestID]RequestStatus{}, map[RequestID]bool{}
	var ids []RequestID
	now, evicted, recognized := int64(10_000_000), 0, 0
	last := HLC(0)
	for i := range 20_000 {
		if now += int64(rng.IntN(10)); rng.IntN(2000) == 0 {
			now += int64(rng.IntN(100_000))
		}
		h := max(last, NewHLC(now-int64(rng.IntN(500)), 0)).Next() // skewed, but monotonic
		if len(s.Versions) > 0 && rng.IntN(3) == 0 {
			// Unlike the default, this timestamp depends only on the state and the wall clock.
			h = max(s.MaxHLC().Next(), NewHLC(now-int64(rng.IntN(500)), 0))
		}
		id, isRetry := requestIDAt(h.Millis()-int64(rng.IntN(200)), i), rng.IntN(10) == 0
		if len(ids) > 0 && rng.IntN(2) == 0 {
			id = ids[max(0, len(ids)-1-rng.IntN(3000))]
			isRetry = !retried[id] || rng.IntN(2) == 0
		}
		status := s.LookupRequest(id, h, isRetry)
		if want := decided[id]; want != status && status != RequestEvicted {
			t.Fatalf("step %d: request %v is %d, but LookupRequest returned %d", i, id, want, status)
		}
		switch {
		case status == RequestEvicted:
			evicted++
			continue
		case status != RequestUnseen:
			recognized++
			continue
		case rng.IntN(3) == 0:
			s, decided[id] = RecordRejection(s, Dot{1, h}, id), RequestRejected
		default:
			s, decided[id] = ApplyRegisterWrite(s, Dot{1, h}, Write{RequestID: id, Value: []byte("v")}, 0), RequestApplied
			last = h
		}
		if ids = append(ids, id); isRetry {
			s, retried[id] = s.MarkRetried(id), true
		}
		v := &s.Versions[0]
		if n := len(v.Past.Replaced()) + len(v.Paxos.RejectedIDs); n > maxRetainedRequestIDs ||
			len(v.Past.Vector()) > 0 {
			t.Fatalf("step %d: %d request ids and %d dots are remembered", i, n, len(v.Past.Vector()))
		}
		s = s.WithBallot(Ballot{Number: uint64(h), Actor: 1})
		if i%100 == 0 {
			if got, err := DecodeState(AppendState(nil, s)); err != nil || !sameState(got, s) {
				t.Fatalf("step %d: %v", i, err)
			}
		}
	}
	if evicted == 0 || recognized == 0 {
		t.Errorf("too little coverage: %d IDs evicted and %d recognized", evicted, recognized)
	}
}

func TestRecordRejectionKeepsContent(t *testing.T) {
	at := func(ms int64) Dot { return Dot{1, NewHLC(ms, 0)} }
	w := Write{RequestID: requestIDAt(1_000_000, 1), Value: []byte("v"), TTL: time.Second}
	s := ApplyRegisterWrite(State{}, at(1_000_000), w, 9)
	live := RecordRejection(s, at(1_000_500), requestIDAt(1_000_500, 2)).Versions[0]
	if live.Dot != at(1_000_000) || string(live.Value) != "v" || live.Tombstone ||
		live.Paxos.FencingToken != 9 || live.RequestID != w.RequestID {
		t.Errorf("a value after RecordRejection is %+v", live)
	}
	gone := RecordRejection(s, at(1_001_000), requestIDAt(1_000_500, 2)).Versions[0]
	if gone.Dot != at(1_000_000) || !gone.Tombstone || gone.Value != nil || gone.ExpiresAt != 0 {
		t.Errorf("an expired value after RecordRejection is %+v", gone)
	}
	if s.Versions[0].Tombstone || len(s.Versions[0].Paxos.RejectedIDs) != 0 {
		t.Error("the input state was modified")
	}
	if none := RecordRejection(State{}, at(5), requestIDAt(5, 2)).Versions[0]; none.Dot != at(5) || !none.Tombstone ||
		!slices.Equal(none.Paxos.RejectedIDs, []RequestID{requestIDAt(5, 2)}) {
		t.Errorf("RecordRejection on an empty state returned %+v", none)
	}
}

// TestPurgeKeepsRejectedIDs checks that a rejection recorded on an old version is retained as long
// as one recorded on a new version.
func TestPurgeKeepsRejectedIDs(t *testing.T) {
	old, now := NewHLC(1_000_000, 0), NewHLC(9_000_000, 0)
	for _, tombstone := range []bool{false, true} {
		s := ApplyRegisterWrite(State{}, Dot{1, old}, Write{Value: []byte("v"), Tombstone: tombstone}, 0)
		s = RecordRejection(s, Dot{1, now}, requestIDAt(now.Millis(), 1)).WithBallot(Ballot{Number: uint64(now)})
		if kept, changed := Purge(s, now, now-1); changed || s.PurgeableAt() != now {
			t.Errorf("tombstone %t: purged to %s before its time, %v", tombstone, describeState(kept), s.PurgeableAt())
		}
		if got := Merge(Linear, s, State{Floor: now - 1, PurgeLevel: now - 1}); len(got.Versions) != 1 {
			t.Errorf("tombstone %t: merging with an empty replica dropped the version", tombstone)
		}
		if kept, changed := Purge(s, now, now); !changed || len(kept.Versions) == 1 == tombstone {
			t.Errorf("tombstone %t: purged to %s", tombstone, describeState(kept))
		}
	}
}
