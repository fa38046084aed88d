package inflight

import (
	"errors"
	"hash/maphash"
	"strconv"
	"testing"
	"time"
)

func limitTen() int { return 10 }

// Without contention, one user can use the whole concurrency limit. After another user's request is
// rejected, the first user is temporarily limited to half.
func TestUserLimiter(t *testing.T) {
	s, now := NewUserLimiter(), time.Unix(1000, 0)
	// Users whose names collide share a limit.
	for maphash.String(s.seed, "greedy")%numStripes == maphash.String(s.seed, "modest")%numStripes {
		s = NewUserLimiter()
	}
	take := func(user string, kind RequestKind) (UserSlot, bool) {
		t.Helper()
		slot, err := s.Acquire(user, kind, limitTen, now)
		if over, is := errors.AsType[*OverloadError](err); err != nil && (!is || over.Kind != UserLimit) {
			t.Fatal(err)
		}
		return slot, err == nil
	}
	fill := func(user string, kind RequestKind) (all []UserSlot) {
		t.Helper()
		for len(all) < 12 {
			slot, ok := take(user, kind)
			if !ok {
				break
			}
			all = append(all, slot)
		}
		return all
	}
	greedy := fill("greedy", ShortRequest)
	if len(greedy) != 12 { // the Gate enforces the total limit
		t.Fatalf("without contention, the user got %d slots, want 12", len(greedy))
	}
	greedy[0].ReleaseRejected(limitTen, now) // no contention: this user holds more than half
	if again, ok := take("greedy", ShortRequest); !ok {
		t.Error("the user was limited without contention")
	} else {
		greedy[0] = again
	}

	modest, ok := take("modest", ShortRequest)
	if !ok {
		t.Fatal("a second user got no slot")
	}
	modest.ReleaseRejected(limitTen, now)
	if _, ok := take("greedy", ShortRequest); ok {
		t.Error("the user exceeded half of the limit under contention")
	}
	for _, slot := range greedy {
		slot.Release()
	}
	if half := fill("greedy", ShortRequest); len(half) != 5 {
		t.Errorf("under contention, the user got %d slots, want 5", len(half))
	}
	if others := fill("greedy", LongRequest); len(others) != 5 {
		t.Errorf("the user got %d slots for long requests, want 5", len(others))
	}
	now = now.Add(contentionWindow)
	if _, ok := take("greedy", ShortRequest); !ok {
		t.Error("the user is still limited after the contention window")
	}
	if watches := fill("watcher", ChangeFeed); len(watches) != 5 {
		t.Errorf("the user got %d change feed slots, want 5", len(watches))
	}
}

func BenchmarkUserLimiter(b *testing.B) {
	s, now := NewUserLimiter(), time.Now()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for i := 0; pb.Next(); i++ {
			if slot, err := s.Acquire("user-"+strconv.Itoa(i%8), ShortRequest, limitTen, now); err == nil {
				slot.Release()
			}
		}
	})
}
