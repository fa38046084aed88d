package chaos

import (
	"reflect"
	"slices"
	"testing"
	"time"
)

var allKinds = []FaultKind{Kill, Pause, NetworkPartition, OneWayPartition, SyncError, SyncDelay, DiskFull, RestartAll}

func testScheduleOptions(seed uint64, d time.Duration) ScheduleOptions {
	return ScheduleOptions{
		Seed: seed, Duration: d, Nodes: 5, Kinds: allKinds, MinGap: 5 * time.Second, MaxGap: 10 * time.Second,
	}
}

func TestScheduleIsDeterministic(t *testing.T) {
	a, b := GenerateSchedule(testScheduleOptions(1, 10*time.Minute)),
		GenerateSchedule(testScheduleOptions(1, 10*time.Minute))
	if !reflect.DeepEqual(a, b) {
		t.Error("two schedules of one plan differ")
	}
	if reflect.DeepEqual(a, GenerateSchedule(testScheduleOptions(2, 10*time.Minute))) {
		t.Error("the schedules of two seeds are the same")
	}
}

// TestSchedule checks the spacing, durations, targets and mix of the faults for many seeds.
func TestSchedule(t *testing.T) {
	for seed := range uint64(200) {
		p := testScheduleOptions(seed, 10*time.Minute)
		events := GenerateSchedule(p)
		if len(events) < 60 || len(events) > 120 {
			t.Fatalf("seed %d: %d faults in %v", seed, len(events), p.Duration)
		}
		count := make(map[FaultKind]int)
		before := time.Duration(0)
		busy := make(map[int]time.Duration)
		for i, e := range events {
			count[e.Kind]++
			if gap := e.At - before; gap < p.MinGap || gap > p.MaxGap {
				t.Errorf("seed %d: %v begins %v after the one before", seed, e, gap)
			}
			before = e.At
			if e.Index != i || e.Duration < minFaultDuration || e.At+e.Duration > p.Duration {
				t.Errorf("seed %d: fault %d, %v: number %d, lasts %v of %v",
					seed, i, e, e.Index, e.Duration, p.Duration)
			}
			checkFaultTargets(t, seed, e, busy)
		}
		for _, k := range allKinds {
			if count[k] < len(events)/len(allKinds) {
				t.Errorf("seed %d: %d of %d faults are %q", seed, count[k], len(events), k)
			}
		}
	}
}

func checkFaultTargets(t *testing.T, seed uint64, e Event, busy map[int]time.Duration) {
	t.Helper()
	links := make(map[Link]bool)
	for _, l := range e.Links {
		if l.From == l.To || links[l] {
			t.Errorf("seed %d: %v cuts %v", seed, e, l)
		}
		links[l] = true
	}
	for l := range links {
		if both := links[Link{l.To, l.From}]; both != (e.Kind == NetworkPartition) {
			t.Errorf("seed %d: %v: both directions of %v: %t", seed, e, l, both)
		}
	}
	switch e.Kind {
	case RestartAll:
		if len(e.Nodes) != 5 {
			t.Errorf("seed %d: %v", seed, e)
		}
	case NetworkPartition, OneWayPartition:
		if len(e.Links) == 0 {
			t.Errorf("seed %d: %v cuts nothing", seed, e)
		}
	default:
		if len(e.Nodes) != 1 || busy[e.Nodes[0]] > e.At {
			t.Errorf("seed %d: %v at %v hits a node that has another fault until %v", seed, e, e.At, busy[e.Nodes[0]])
		}
		busy[e.Nodes[0]] = e.At + e.Duration
	}
}

func TestEmptySchedule(t *testing.T) {
	if events := GenerateSchedule(testScheduleOptions(1, time.Second)); len(events) != 0 {
		t.Errorf("%d faults in a second", len(events))
	}
	p := testScheduleOptions(1, time.Minute)
	p.Kinds = nil
	if events := GenerateSchedule(p); len(events) != 0 {
		t.Errorf("%d faults of no kind", len(events))
	}
}

func TestEventString(t *testing.T) {
	for _, c := range []struct {
		e    Event
		want string
	}{
		{Event{Kind: Kill, Nodes: []int{2}}, "kill -9 n3"},
		{Event{Kind: NetworkPartition, Nodes: []int{0}, Links: []Link{{0, 1}, {1, 0}}}, "cut 1-2"},
		{Event{Kind: OneWayPartition, Nodes: []int{0}, Links: []Link{{0, 1}, {0, 2}}}, "one-way cut 1>2 1>3"},
		{Event{Kind: SyncDelay, Nodes: []int{4}, FsyncDelay: time.Second}, "fsync delay n5 of 1s"},
		{Event{Kind: DiskFull, Nodes: []int{4}, FreeBytes: 8 << 20}, "full disk n5 with 8192 KiB free"},
	} {
		if got := c.e.String(); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}

// Faults that corrupt disks must be at least minCorruptionGap apart, so that at most one replica of an
// item is corrupt at a time. Every kind of fault must still get its share of the schedule.
func TestCorruptionFaultsDoNotOverlap(t *testing.T) {
	for seed := range uint64(200) {
		p := testScheduleOptions(seed, 10*time.Minute)
		p.Kinds = append(slices.Clone(allKinds), DiskRollback, BitRot)
		events := GenerateSchedule(p)
		if len(events) < 50 {
			t.Fatalf("seed %d: %d faults in %v", seed, len(events), p.Duration)
		}
		repairedAt := time.Duration(0)
		count := make(map[FaultKind]int)
		for _, e := range events {
			count[e.Kind]++
			if !corruptingFaults[e.Kind] {
				continue
			}
			if e.At < repairedAt {
				t.Errorf("seed %d: %v begins at %v, before the previous corruption is repaired at %v",
					seed, e, e.At, repairedAt)
			}
			repairedAt = e.At + e.Duration + minCorruptionGap
		}
		for _, k := range p.Kinds {
			if count[k] < len(events)/len(p.Kinds)-1 {
				t.Errorf("seed %d: %d of %d faults are %q", seed, count[k], len(events), k)
			}
		}
	}
}
