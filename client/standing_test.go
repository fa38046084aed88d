package client

import (
	"testing"
	"time"
)

const usual = 10 * time.Millisecond

func TestSlowNodeIsSetAside(t *testing.T) {
	now := time.Unix(1000, 0)
	var s standing
	s.noteLatency(usual, usual, now)
	s.noteLatency(slowAt(usual)+1, usual, now)
	s.noteLatency(usual, usual, now)
	s.noteLatency(slowAt(usual)+1, usual, now)
	if s.aside {
		t.Fatal("set aside for slow answers that were not in a row")
	}
	now = now.Add(slowAt(usual) + 1) // the next call has begun after that answer
	s.noteLatency(slowAt(usual)+1, usual, now)
	if !s.aside || s.due != now.Add(leastAside) {
		t.Fatalf("%+v", s)
	}

	// It stays aside while trying it out shows it slow, ever longer.
	for _, pause := range []time.Duration{2, 4, 8, 16, 30, 30} {
		now = s.due
		if s.tried(false, now); !s.aside || s.due != now.Add(pause*time.Second) {
			t.Fatalf("due after %v, want %v s", s.due.Sub(now), int(pause))
		}
	}
	now = s.due
	if s.tried(true, now); s.aside || s.usual != 0 {
		t.Fatalf("%+v", s)
	}

	// A relapse goes on where it was, a new trouble later begins anew.
	now = now.Add(relapse)
	slowly(&s, now)
	if s.due != now.Add(mostAside) {
		t.Errorf("aside for %v after a relapse", s.due.Sub(now))
	}
	s.tried(true, now)
	now = now.Add(relapse + 1)
	slowly(&s, now)
	if s.due != now.Add(leastAside) {
		t.Errorf("aside for %v long after the last time", s.due.Sub(now))
	}
}

func TestShortPauseCountsOnce(t *testing.T) {
	for pause, aside := range map[time.Duration]bool{60 * time.Millisecond: false, shortPause: false, shortPause + 1: true} {
		now := time.Unix(1000, 0)
		var s standing
		for range 64 {
			now = now.Add(10 * time.Microsecond)
			s.noteLatency(pause, usual, now)
		}
		if s.aside != aside {
			t.Errorf("64 calls have waited for one pause of %v: set aside is %v", pause, s.aside)
		}
	}
}

func TestBusyNodeThatStaysSlowIsSetAside(t *testing.T) {
	var s standing
	for ms := range int64(61) { // an answer comes each millisecond, and each has taken 60
		if s.noteLatency(60*time.Millisecond, usual, time.UnixMilli(ms)); s.aside != (ms == 60) {
			t.Fatalf("after %d ms set aside is %v", ms, s.aside)
		}
	}
}

func slowly(s *standing, now time.Time) {
	for range slowInRow {
		s.noteLatency(time.Second, usual, now)
	}
}

func TestNobodyIsSlowWhereAllAre(t *testing.T) {
	now := time.Unix(1000, 0)
	var s standing
	for range 100 {
		s.noteLatency(time.Second, 300*time.Millisecond, now)
		s.noteLatency(leastSlow, time.Millisecond, now)
		s.noteLatency(time.Minute, 0, now) // nothing to compare with
	}
	if s.aside {
		t.Error("set aside")
	}
}

func TestMedianTime(t *testing.T) {
	if got := medianTime([]time.Duration{1, 1000}, 3); got != 0 {
		t.Errorf("of two: %v", got)
	}
	if got := medianTime([]time.Duration{900, 3, 800, 1, 2}, 3); got != 3 {
		t.Errorf("of five: %v", got)
	}
	if got := medianTime([]time.Duration{900, 3, 800, 1}, 3); got != 3 {
		t.Errorf("of four: %v", got)
	}
}

func TestImpatience(t *testing.T) {
	for typical, want := range map[time.Duration]time.Duration{
		0: firstPatience, time.Millisecond: leastPatience, 30 * time.Millisecond: 150 * time.Millisecond, time.Second: firstPatience,
	} {
		if got := firstPatience - impatience(typical); got != want {
			t.Errorf("patience of %v where %v is typical, want %v", got, typical, want)
		}
	}
}
