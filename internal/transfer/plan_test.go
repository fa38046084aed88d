package transfer

import (
	"math"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func nodeID(i int) ring.NodeID { return ring.NodeID{0: byte(i), 15: byte(i)} }

func planLayout(t testing.TB, version uint64, partitions int, previous *ring.Layout, members ...int) *ring.Layout {
	t.Helper()
	in := ring.PlanInput{Partitions: partitions, Replicas: min(3, len(members)), Previous: previous, Version: version}
	for _, m := range members {
		in.Members = append(in.Members, ring.Member{ID: nodeID(m), Zone: "z", Weight: 1})
	}
	l, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

var noNodeLost = func(ring.NodeID) bool { return false }

var majorityQuorums = []ring.Quorums{{N: 3, R: 2, W: 2}}

// completionMarkers returns a completion marker for each task.
func completionMarkers(tasks []Task) (marks []storage.CompletedTransfer) {
	for _, w := range tasks {
		marks = append(marks, storage.CompletedTransfer{Transfer: w.Transfer, NumSources: w.NumRequiredSources})
	}
	return marks
}

// Node 4 replaces node 1. Every partition changes owners, so the remaining owners must stream too.
func TestPlan(t *testing.T) {
	v := planLayout(t, 1, 4, nil, 1, 2, 3)
	stable := ring.Genesis(v)
	joint := must[*ring.Epoch](t)(stable.Begin(planLayout(t, 2, 4, v, 2, 3, 4)))
	after := must[*ring.Epoch](t)(joint.Commit())
	aborted := must[*ring.Epoch](t)(joint.Abort())
	again := must[*ring.Epoch](t)(aborted.Begin(planLayout(t, 2, 4, v, 2, 3, 4)))
	newcomer := Plan(joint, nodeID(4), majorityQuorums, nil, noNodeLost, 0)
	existingOwner := Plan(joint, nodeID(2), majorityQuorums, nil, noNodeLost, 0)
	for name, c := range map[string]struct {
		e            *ring.Epoch
		self         int
		quorums      []ring.Quorums
		complete     []storage.CompletedTransfer
		tasks        int
		need         int
		selfIsSource bool
		sources      int
		state        ReplicaState
	}{
		"nothing moves":                  {stable, 1, majorityQuorums, nil, 0, 0, false, 0, 0},
		"no buckets":                     {joint, 4, nil, nil, 0, 0, false, 0, 0},
		"newcomer":                       {joint, 4, majorityQuorums, nil, 4, 2, false, 3, ReplicaIncoming},
		"remaining owner":                {joint, 2, majorityQuorums, nil, 4, 2, true, 2, ReplicaComplete},
		"leaving owner":                  {joint, 1, majorityQuorums, nil, 0, 0, false, 0, 0},
		"weak writes":                    {joint, 4, []ring.Quorums{{N: 3, R: 3, W: 1}}, nil, 4, 3, false, 3, ReplicaIncoming},
		"the most demanding":             {joint, 4, []ring.Quorums{{N: 3, R: 2, W: 2}, {N: 3, R: 3, W: 1}}, nil, 4, 3, false, 3, ReplicaIncoming},
		"strong writes":                  {joint, 4, []ring.Quorums{{N: 3, R: 1, W: 3}}, nil, 4, 1, false, 3, ReplicaIncoming},
		"complete":                       {joint, 4, majorityQuorums, completionMarkers(newcomer), 0, 0, false, 0, 0},
		"completed from too few sources": {joint, 4, []ring.Quorums{{N: 3, R: 3, W: 1}}, completionMarkers(newcomer), 4, 3, false, 3, ReplicaIncoming},
		"complete, in part": {
			joint, 4, majorityQuorums, completionMarkers(newcomer)[:3], 1, 2, false, 3, ReplicaIncoming,
		},
		"after the commit":        {after, 4, majorityQuorums, nil, 4, 2, true, 2, ReplicaIncoming},
		"complete, and committed": {after, 4, majorityQuorums, completionMarkers(newcomer), 0, 0, false, 0, 0},
		"aborted":                 {aborted, 4, majorityQuorums, nil, 0, 0, false, 0, 0},
		"tried again": {
			again, 4, majorityQuorums, completionMarkers(newcomer), 4, 2, false, 3, ReplicaIncoming,
		},
		"tried again, remaining owner": {
			again, 2, majorityQuorums, completionMarkers(existingOwner), 4, 2, true, 2, ReplicaComplete,
		},
		"two replication factors": {joint, 4, []ring.Quorums{{N: 3, R: 2, W: 2}, {N: 7, R: 4, W: 4}}, nil, 8, 0, false, 3, ReplicaIncoming},
	} {
		tasks := Plan(c.e, nodeID(c.self), c.quorums, c.complete, noNodeLost, 3)
		if len(tasks) != c.tasks {
			t.Errorf("%s: %d tasks, want %d", name, len(tasks), c.tasks)
		}
		for _, w := range tasks {
			if c.need > 0 && w.NumRequiredSources != c.need || w.SelfIsSource != c.selfIsSource ||
				len(w.Sources) != c.sources || w.State != c.state ||
				w.OwnersChangedEpoch != c.e.Changed(0, 3) || slices.Contains(w.Sources, nodeID(c.self)) {
				t.Errorf("%s: %+v", name, w)
			}
		}
	}
	second := make(map[ring.NodeID]bool)
	for rotation := range uint64(4) {
		tasks := Plan(joint, nodeID(4), majorityQuorums, nil, noNodeLost, rotation)
		if rotation > 0 && tasks[0].Transfer == newcomer[0].Transfer {
			t.Error("the first range does not vary between plans")
		}
		if w := tasks[0]; w.Sources[0] != nodeID(1) || w.NumLeavingSources != 1 {
			t.Errorf("node 1 leaves, and is not read first: %+v", w)
		}
		second[tasks[0].Sources[1]] = true
	}
	if len(second) < 2 {
		t.Error("the second source does not vary between plans")
	}
}

// A completion marker covers every subrange of a split partition. Markers for subranges cover the
// whole range only if they leave no gap.
func TestMarkersAcrossSplits(t *testing.T) {
	part := func(i, of uint64) storage.Transfer {
		size := uint64(1) << 63 / of * 2
		return storage.Transfer{FirstToken: i * size, LastToken: i*size + size - 1, Group: 3, OriginEpoch: 5}
	}
	marks := func(moves ...storage.Transfer) (out []storage.CompletedTransfer) {
		for _, m := range moves {
			out = append(out, storage.CompletedTransfer{Transfer: m, NumSources: 2})
		}
		return out
	}
	other := part(0, 2)
	other.OriginEpoch = 6
	for name, c := range map[string]struct {
		marks []storage.CompletedTransfer
		move  storage.Transfer
		want  bool
	}{
		"itself":         {marks(part(1, 2)), part(1, 2), true},
		"a part":         {marks(part(1, 2)), part(3, 4), true},
		"the other half": {marks(part(0, 2)), part(3, 4), false},
		"all parts": {marks(part(3, 4), part(0, 2), part(2, 4)),
			storage.Transfer{LastToken: 1<<64 - 1, Group: 3, OriginEpoch: 5}, true},
		"a hole": {marks(part(3, 4), part(0, 2)),
			storage.Transfer{LastToken: 1<<64 - 1, Group: 3, OriginEpoch: 5}, false},
		"the end is missing": {marks(part(0, 4), part(1, 4), part(2, 4)), part(1, 2), false},
		"another origin":     {marks(other), part(0, 2), false},
	} {
		if got := len(CompletedRangeIndexes(c.marks, []RangeQuery{{c.move, SourceNeed{Any: 2}}})) == 1; got != c.want {
			t.Errorf("%s: complete %v, want %v", name, got, c.want)
		}
	}
}

// A node drops a range that no layout assigns to it once all owners have reported complete
// replicas. It never drops a range that it owns.
func TestDroppableRangesAndTracker(t *testing.T) {
	v := planLayout(t, 1, 4, nil, 1, 2, 3)
	joint := must[*ring.Epoch](t)(ring.Genesis(v).Begin(planLayout(t, 2, 4, v, 2, 3, 4)))
	after := must[*ring.Epoch](t)(joint.Commit())
	has := func(_ *ring.Epoch, r Range) bool { return r.Partition != 3 }
	if left := LeftoverRanges(joint, nodeID(1), majorityQuorums, has); len(left) != 0 {
		t.Errorf("%v are leftover while the rebalance can still be aborted", left)
	}
	if left := LeftoverRanges(ring.Genesis(v), nodeID(9), majorityQuorums, has); len(left) != 0 {
		t.Errorf("%v are leftover although the owners never changed", left)
	}
	if left := LeftoverRanges(after, nodeID(2), majorityQuorums, has); len(left) != 0 {
		t.Errorf("an owner would drop %v", left)
	}
	left := LeftoverRanges(after, nodeID(1), majorityQuorums, has)
	if len(left) != 3 {
		t.Fatalf("leftover ranges %v, want the three partitions with local data", left)
	}
	tracker := NewCompletionTracker(after, majorityQuorums)
	for n := 2; n <= 4; n++ {
		if got := DroppableRanges(after, nodeID(1), left, tracker.Facts()); len(got) != 0 {
			t.Fatalf("drops %v before node %d is complete", got, n)
		}
		queries := tracker.PendingQueries(left)
		if len(queries) != 5-n || len(queries[nodeID(n)]) != 3 {
			t.Fatalf("pending queries: %v", queries)
		}
		// Two indexes are out of range.
		tracker.RecordReply(nodeID(n), 2, queries[nodeID(n)], []uint32{0, 1, 2, 3, math.MaxUint32})
	}
	if got := DroppableRanges(after, nodeID(1), left, tracker.Facts()); !slices.Equal(got, left) {
		t.Errorf("drops %v, want %v", got, left)
	}

	tracker = NewCompletionTracker(joint, majorityQuorums)
	queries := tracker.PendingQueries(nil)
	if _, old := queries[nodeID(1)]; !old || len(queries) != 4 || len(queries[nodeID(4)]) != 4 ||
		queries[nodeID(4)][0].Need.Any != 2 {
		t.Fatalf("pending queries: %v", queries)
	}
	for n := 1; n <= 4; n++ {
		if blocked := joint.MayCommit(majorityQuorums[0], tracker.Facts()); (len(blocked) == 0) != (n > 3) {
			t.Errorf("before node %d: %v", n, blocked)
		}
		complete := []uint32{0, 1, 2, 3}
		if n == 1 {
			complete = nil
		}
		tracker.RecordReply(nodeID(n), 1, queries[nodeID(n)], complete)
	}
}

func TestPickNextRead(t *testing.T) {
	now := time.Unix(1000, 0)
	at := func(s int) time.Time { return now.Add(time.Duration(s) * time.Second) }
	makeJob := func(change func(*job)) *job {
		j := &job{Task: Task{NumRequiredSources: 2, Sources: []ring.NodeID{nodeID(1), nodeID(2)}},
			sourcesRead: map[ring.NodeID]bool{}, sourceRetryTimes: map[ring.NodeID]time.Time{}}
		change(j)
		return j
	}
	for name, c := range map[string]struct {
		change   func(*job)
		busy     map[ring.NodeID]int
		backoffs map[ring.NodeID]sourceBackoff
		down     int
		distant  bool
		from     int
		wait     time.Duration
	}{
		"the first":         {from: 1, change: func(*job) {}},
		"the first is busy": {from: 2, busy: map[ring.NodeID]int{nodeID(1): maxReadsPerSource}, change: func(*job) {}},
		"it is busy, but distant": {
			from: 1, distant: true, busy: map[ring.NodeID]int{nodeID(1): maxReadsPerSource}, change: func(*job) {},
		},
		"it is busy, and leaving": {
			busy:   map[ring.NodeID]int{nodeID(1): maxReadsPerSource},
			change: func(j *job) { j.NumLeavingSources, j.SelfIsSource = 1, true },
		},
		"it is leaving, and another one is needed": {
			from: 2, busy: map[ring.NodeID]int{nodeID(1): maxReadsPerSource},
			change: func(j *job) { j.NumLeavingSources = 1 },
		},
		"it was leaving, and is down": {
			from: 2, down: 1, busy: map[ring.NodeID]int{nodeID(1): maxReadsPerSource},
			change: func(j *job) { j.NumLeavingSources, j.SelfIsSource = 1, true },
		},
		"the first is down":  {from: 2, down: 1, change: func(*job) {}},
		"the first was read": {from: 2, change: func(j *job) { j.sourcesRead[nodeID(1)] = true }},
		"it failed": {from: 2, backoffs: map[ring.NodeID]sourceBackoff{nodeID(1): {until: at(1)}},
			change: func(*job) {}},
		"it failed long ago": {from: 1, backoffs: map[ring.NodeID]sourceBackoff{nodeID(1): {until: at(0)}},
			change: func(*job) {}},
		"both failed": {
			wait: 2 * time.Second, backoffs: map[ring.NodeID]sourceBackoff{nodeID(1): {until: at(3)},
				nodeID(2): {until: at(2)}}, change: func(*job) {},
		},
		"it is damaged": {from: 2, change: func(j *job) { j.sourceRetryTimes[nodeID(1)] = at(1) }},
		"complete":      {change: func(j *job) { j.done = true }},
		"it runs":       {change: func(j *job) { j.running = true }},
		"it waits":      {wait: time.Second, change: func(j *job) { j.retryAt = at(1) }},
	} {
		j, from, wait := pickNextRead([]*job{makeJob(c.change)}, c.busy, c.backoffs,
			func(n ring.NodeID) bool { return n != nodeID(c.down) }, func(ring.NodeID) bool { return c.distant }, now)
		if (j != nil) != (c.from > 0) || c.from > 0 && from != nodeID(c.from) || wait != c.wait {
			t.Errorf("%s: from %v after %v, want %d after %v", name, from, wait, c.from, c.wait)
		}
	}
	for times, want := range map[int]time.Duration{1: time.Second, 2: 2 * time.Second, 6: 32 * time.Second, 7: time.Minute, 100: time.Minute} {
		if got := retryBackoff.Delay(times - 1); got != want {
			t.Errorf("after %d failures %v, want %v", times, got, want)
		}
	}
}
