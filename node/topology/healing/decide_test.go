package healing

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const delay = 30 * time.Minute

// world builds the Input of a cluster whose members are named n1, n2, and so on.
type world struct{ Input }

func id(n int) ring.NodeID { return ring.NodeID{byte(n)} }

func newWorld(t *testing.T, zones string) *world {
	w := &world{Input{
		View:     &planner.View{Buckets: []planner.Bucket{{ID: 1, Name: "default", N: 3, Group: 3, R: 2, W: 2}}},
		Settings: metadata.SelfHealing{On: true, Delay: delay, MaxPerDay: 3}, Now: time.Unix(1e9, 0),
		Reports: make(map[ring.NodeID]Report),
	}}
	plan := ring.PlanInput{Partitions: 32, Version: 1}
	for i, zone := range strings.Fields(zones) {
		plan.Members = append(plan.Members, ring.Member{ID: id(i + 1), Zone: zone, Weight: 1})
		w.View.Nodes = append(w.View.Nodes, planner.Node{ID: id(i + 1), Name: fmt.Sprint("n", i+1), Zone: zone, Alive: true})
		w.Reports[id(i+1)] = Report{Version: "1", Settled: time.Hour, DeadFor: make(map[ring.NodeID]time.Duration)}
	}
	plan.Replicas = min(len(plan.Members), ring.MaxReplicas)
	layout, err := ring.Plan(plan)
	if err != nil {
		t.Fatal(err)
	}
	w.View.Epoch = ring.Genesis(layout)
	return w
}

func (w *world) kill(elapsed time.Duration, nodes ...int) {
	for _, n := range nodes {
		w.View.Nodes[n-1].Alive = false
		delete(w.Reports, id(n))
		for _, r := range w.Reports {
			r.DeadFor[id(n)] = elapsed
		}
	}
}

// remove records that self-healing removed a node in the given epoch.
func (w *world) remove(n int, epoch uint64) {
	w.Departed = map[ring.NodeID]metadata.Departure{id(n): {Name: fmt.Sprint("n", n), Epoch: epoch, Automatic: true}}
	w.KnownRemovals = make(map[ring.NodeID]uint64)
}

func (w *world) edit(change func(*Report), nodes ...int) {
	for _, n := range nodes {
		r := w.Reports[id(n)]
		change(&r)
		w.Reports[id(n)] = r
	}
}

func (w *world) start(name, zone string, changes ...func(*Outsider)) {
	o := Outsider{Node: planner.Node{ID: id(100 + len(w.Outsiders)), Name: name, Zone: zone, Alive: true, Ready: true}}
	for _, change := range changes {
		change(&o)
	}
	w.Outsiders, w.View.Nodes = append(w.Outsiders, o), append(w.View.Nodes, o.Node)
}

func (w *world) setBucket(n, r, write int) {
	w.View.Buckets[0] = planner.Bucket{ID: 1, Name: "default", N: n, Group: n, R: r, W: write}
}

// placeNineReplicas gives the bucket three replicas in each of eu, us and ap.
func (w *world) placeNineReplicas(t *testing.T, level int) {
	centers := ring.Centers{"eu": 3, "us": 3, "ap": 3}
	w.View.StagedChanges = []*pb.RingChange{
		{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "default", BucketId: 1, N: 9, Datacenters: centers},
	}
	w.setBucket(3, ring.Majority, ring.Majority)
	e, err := w.View.PlanRebalance()
	if err == nil {
		e, err = e.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
	w.View.Epoch, w.View.StagedChanges = e, nil
	w.View.Buckets[0] = planner.Bucket{ID: 1, Name: "default", N: 9, Group: e.Column(1, 3), R: level, W: level}
	for n := range w.View.Nodes {
		w.edit(func(r *Report) { r.Epoch = e.Number }, n+1)
	}
}

// outcome describes the decision, and the result of planning each of its options.
func (w *world) outcome() string {
	d := Decide(&w.Input)
	parts := []string{strings.TrimPrefix(d.State.String(), "STATE_") + " " + d.Detail}
	if len(d.Invite) > 0 {
		parts = append(parts, "invite "+w.list(d.Invite))
	}
	for _, o := range d.Options {
		joint, err := w.Plan(o)
		if err != nil {
			parts = append(parts, "refused: "+err.Error())
		} else {
			parts = append(parts, fmt.Sprintf("-%v +%v", w.Names(joint.Leaving()), w.Names(joint.Joining())))
		}
	}
	return strings.Join(parts, " | ")
}

func TestDecide(t *testing.T) {
	const five, seven = "a a b b c", "a a a b b c c"
	const nine = "eu/a eu/b eu/c us/a us/b us/c ap/a ap/b ap/c"
	removedBy := func(automatic bool) func(*Outsider) {
		return func(o *Outsider) { o.Predecessor = metadata.Departure{Epoch: 2, Automatic: automatic, Zone: "b"} }
	}
	invited := func(elapsed time.Duration) func(*Outsider) {
		return func(o *Outsider) { o.Ready, o.Invited, o.InvitedFor = false, elapsed > 0, elapsed }
	}
	const removal = "HEALING  | -[n1] +[]"
	for _, c := range []struct {
		name, zones string
		setUp       func(*world)
		want        string // the whole outcome, or a part of it that follows "..."
	}{
		{"healthy", five, func(w *world) { w.start("s1", "a") }, "IDLE "},
		{"dead for the delay", five, func(w *world) { w.kill(delay, 1) }, removal},
		{"dead for less", five, func(w *world) { w.kill(delay-time.Second, 1) }, "...WAITING n1 has been dead for 29m59s"},
		{"one observer restarted", five, func(w *world) { w.kill(delay, 1); w.Reports[id(2)].DeadFor[id(1)] = 0 }, removal},
		{"two observers restarted", five, func(w *world) {
			w.kill(delay, 1)
			w.edit(func(r *Report) { r.DeadFor[id(1)] = time.Minute }, 2, 3)
		}, "...dead for 1m0s"},
		{"one member sees it", five, func(w *world) { w.kill(delay, 1); w.View.Nodes[0].SeenAliveBy = []string{"n2"} }, "IDLE "},
		{"minority", five, func(w *world) { w.kill(delay, 1, 3, 5) }, "...BLOCKED only 2 of the 5"},
		{"zone outage", five, func(w *world) { w.setBucket(5, 3, 3); w.kill(delay, 1, 2) }, `...BLOCKED all of zone "a"`},
		{"datacenter outage", "eu/a eu/b eu/c us/a", func(w *world) { w.kill(delay, 4) }, `...BLOCKED all of datacenter "us"`},
		{"as many dead as W", seven, func(w *world) { w.kill(delay, 1, 2) }, "...n1, n2 may hold the only copies"},
		{"a second member restarts", seven, func(w *world) { w.kill(delay, 1); w.kill(5*time.Second, 4) },
			"WAITING n4 has been dead for 5s, and must return before self-healing can act"},
		{"the second member stays down", seven, func(w *world) { w.kill(delay, 1); w.kill(maxShortDelay, 4) },
			"...BLOCKED n1, n4 may hold the only copies"},
		{"a third member restarts", seven, func(w *world) { w.kill(delay, 1, 4); w.kill(time.Second, 6) },
			"...BLOCKED n1, n4 may hold the only copies"},
		{"fewer dead than W", "a a a a a a a", func(w *world) { w.setBucket(5, 3, 3); w.kill(delay, 1, 2) }, "HEALING  | -[n1 n2] +[]"},
		{"partitions without a majority", "a a a a a a a", func(w *world) { w.setBucket(3, 3, 3); w.kill(delay, 1, 2) }, "...have no majority"},
		{"W=1", five, func(w *world) { w.setBucket(3, 3, 1); w.kill(maxShortDelay, 1) }, `...bucket "default", whose W is 1`},
		{"W=1, restart", five, func(w *world) { w.setBucket(3, 3, 1); w.kill(time.Second, 1) }, "...WAITING n1 has been dead for 1s, and must"},
		{"missed removal", five, func(w *world) { w.remove(9, 2); w.kill(delay, 1) }, "...n1, n9 may hold the only copies"},
		{"known removal", five, func(w *world) { w.remove(9, 2); w.KnownRemovals[id(1)] = 2; w.kill(delay, 1) }, removal},
		{"missed removal below W", seven, func(w *world) { w.setBucket(3, 2, 3); w.remove(9, 2); w.kill(delay, 1) }, removal},
		{"R=1", five, func(w *world) { w.setBucket(3, 1, 3); w.kill(delay, 1) }, `...refused: with the default R and W of bucket "default"`},
		{"N=2", five, func(w *world) { w.setBucket(2, 2, 2); w.kill(delay, 1) }, removal},
		{"too few nodes for N", "a a a", func(w *world) { w.kill(delay, 1) }, "...only 2 of its 3 replicas"},
		{"too few nodes for a majority", "a a a", func(w *world) { w.setBucket(2, 2, 2); w.kill(delay, 1) }, "...lose its majority"},
		{"last node of a needed zone", five, func(w *world) { w.kill(delay, 5) }, "...share a zone"},
		{"last node of a spare zone", "a b c d", func(w *world) { w.kill(delay, 1) }, removal},
		{"nine replicas on nine nodes", nine, func(w *world) { w.placeNineReplicas(t, ring.Majority); w.kill(delay, 1) },
			"...only 8 of its 9 replicas"},
		{"nine replicas on ten nodes", nine + " eu/a", func(w *world) { w.placeNineReplicas(t, ring.LocalQuorum); w.kill(delay, 1) }, removal},
		{"nine replicas and a spare", nine, func(w *world) {
			w.placeNineReplicas(t, ring.LocalQuorum)
			w.kill(delay, 1)
			w.start("s1", "eu/a")
		}, "...HEALING  | -[n1] +[s1]"},
		{"nine replicas without a local quorum", nine, func(w *world) { w.placeNineReplicas(t, ring.LocalQuorum); w.kill(delay, 1, 2) },
			"...n1, n2 may hold the only copies"},
		{"a dead node and a spare in each datacenter", nine, func(w *world) {
			w.placeNineReplicas(t, ring.LocalQuorum)
			w.kill(delay, 1, 4, 7)
			w.start("s1", "eu/a")
			w.start("s2", "us/a")
			w.start("s3", "ap/a")
		}, "...HEALING  | -[n1 n4 n7] +[s1 s2 s3]"},
		{"a dead node in each datacenter, and one spare", nine, func(w *world) {
			w.placeNineReplicas(t, ring.LocalQuorum)
			w.kill(delay, 1, 4, 7)
			w.start("s2", "us/a")
		}, "... | -[n4] +[s2]"},
		{"a linearizable bucket has no fallbacks", seven, func(w *world) { w.View.Buckets[0].Linearizable = true; w.kill(delay, 1, 2) },
			"HEALING  | -[n1 n2] +[]"},
		{"a linearizable bucket beside a sloppy one", seven, func(w *world) {
			w.View.Buckets = slices.Insert(w.View.Buckets, 0, planner.Bucket{ID: 2, N: 3, Group: 3, R: 2, W: 2, Linearizable: true})
			w.kill(delay, 1, 2)
		}, `...the only copies of writes to bucket "default"`},
		{"placement of new buckets", "eu/a eu/a us/a us/a", func(w *world) {
			w.setBucket(2, 2, 2)
			w.View.Defaults = ring.Centers{"eu": 2}
			w.kill(delay, 1)
		}, `...too few replicas in datacenter "eu"`},
		{"suspended", five, func(w *world) { w.kill(delay, 1); w.Settings.SuspendedUntil = w.Now.Add(1) }, "...WAITING self-healing is suspended"},
		{"suspension over", five, func(w *world) { w.kill(delay, 1); w.Settings.SuspendedUntil = w.Now }, removal},
		{"staged change", five, func(w *world) { w.kill(delay, 1); w.View.StagedChanges = []*pb.RingChange{{}} }, "...BLOCKED an operator"},
		{"silent member", five, func(w *world) { w.kill(delay, 1); delete(w.Reports, id(3)) }, "...n3 does not answer"},
		{"impaired member", five, func(w *world) { w.kill(delay, 1); w.edit(func(r *Report) { r.Impairment = "is ill" }, 3) }, "WAITING n3 is ill"},
		{"other epoch", five, func(w *world) { w.kill(delay, 1); w.edit(func(r *Report) { r.Epoch = 1 }, 3) }, "...n3 is at another ring epoch"},
		{"old hints", five, func(w *world) { w.kill(delay, 1); w.edit(func(r *Report) { r.OldestHint = delay }, 3) }, "...n3 has yet to deliver"},
		{"new hints", five, func(w *world) { w.kill(delay, 1); w.edit(func(r *Report) { r.OldestHint = time.Minute }, 3) }, removal},
		{"old hints that need the dead member", five, func(w *world) {
			w.setBucket(3, 2, ring.All)
			w.kill(delay, 1)
			w.edit(func(r *Report) { r.OldestHint, r.HintBuckets = delay, []uint64{1} }, 3)
		}, removal},
		{"old hints beside a bucket that needs the dead member", five, func(w *world) {
			w.setBucket(3, 2, ring.All)
			w.View.Buckets = append(w.View.Buckets, planner.Bucket{ID: 2, Name: "other", N: 3, Group: 3, R: 2, W: 2})
			w.kill(delay, 1)
			w.edit(func(r *Report) { r.OldestHint, r.HintBuckets = delay, []uint64{1, 2} }, 3)
		}, "...n3 has yet to deliver"},
		{"upgrade", five, func(w *world) { w.kill(delay, 1); w.edit(func(r *Report) { r.Version = "2" }, 3) }, "...finish the upgrade"},
		{"straggler after an outage", five, func(w *world) {
			w.kill(delay, 1)
			w.edit(func(r *Report) { r.Settled = time.Minute }, 2, 3, 4, 5)
		}, "...stable for 1m0s of the required 3m0s"},
		{"daily limit", five, func(w *world) { w.kill(delay, 1); w.RecentActions = 3 }, "...BLOCKED self-healing has reached its limit"},
		{"spares", five, func(w *world) { w.kill(delay, 1); w.start("s1", "b"); w.start("s2", "a"); w.start("s3", "a") },
			"HEALING  | -[n1] +[s2] | -[n1] +[s3] | -[n1] +[]"},
		{"spare without metadata", five, func(w *world) { w.kill(delay, 1); w.start("s1", "a", invited(0)) },
			"WAITING s1 must become ready to join | invite s1"},
		{"starting spare", five, func(w *world) { w.kill(delay, 1); w.start("s1", "a", invited(time.Second)) }, "WAITING s1 must become ready to join"},
		{"broken spare", five, func(w *world) { w.kill(delay, 1); w.start("s1", "a", invited(readyTimeout)) }, removal},
		{"spare that an operator removed", five, func(w *world) { w.kill(delay, 1); w.start("s1", "a", removedBy(false)) }, removal},
		{"spare with a live member's name", five, func(w *world) { w.kill(delay, 1); w.start("n2", "a") }, removal},
		{"empty disk", five, func(w *world) { w.kill(maxShortDelay, 5); w.start("n5", "c"); w.start("s1", "c") }, "HEALING  | -[n5] +[n5]"},
		{"empty disk, too early", five, func(w *world) { w.kill(time.Minute, 5); w.start("n5", "c") }, "...replaces it after 3m0s"},
		{"empty disk in another zone", five, func(w *world) { w.kill(maxShortDelay, 5); w.start("n5", "a") }, "...after 30m0s"},
		{"return", five, func(w *world) { w.start("n6", "b", removedBy(true)); w.RecentActions = 3 }, "HEALING  | -[] +[n6]"},
		{"return in another zone", five, func(w *world) { w.start("n6", "a", removedBy(true)) }, "IDLE "},
		{"return after an operator's removal", five, func(w *world) { w.start("n6", "b", removedBy(false)) }, "IDLE "},
		{"return that an operator aborted", five, func(w *world) {
			w.start("n6", "b", removedBy(true), func(o *Outsider) { o.Rejected = true })
		}, "IDLE "},
		{"return makes a removal possible", "a a a", func(w *world) { w.kill(delay, 1); w.start("n6", "b", removedBy(true)) },
			"...start a spare node in the same zone | -[] +[n6]"},
	} {
		w := newWorld(t, c.zones)
		c.setUp(w)
		checkRemedy(t, c.name, Decide(&w.Input))
		got := w.outcome()
		if part, partial := strings.CutPrefix(c.want, "..."); partial && !strings.Contains(got, part) || !partial && got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.name, got, c.want)
		}
	}
}

func TestBlockingBuckets(t *testing.T) {
	w := newWorld(t, "eu/a eu/b eu/c us/a")
	got := BlockingBuckets(w.View.Epoch, []planner.Bucket{
		{ID: 1, Name: "quorum", Group: 3, R: ring.Majority, W: ring.Majority},
		{ID: 2, Name: "single", Group: 1, R: ring.Majority, W: ring.Majority},
		{ID: 3, Name: "read-one", Group: 3, R: 1, W: 3},
		{ID: 4, Name: "local", Group: 4, R: ring.LocalQuorum, W: ring.LocalQuorum},
	})
	if want := []string{"single", "read-one", "local"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRepairLeavesRoomToGrow(t *testing.T) {
	// The node will hold 1000 bytes, so it needs 400 and a further 200.
	n := planner.NodeSpace{
		Name: "n2", Gains: true, IncomingBytes: 300, BacklogBytes: 100,
		Disk: planner.Disk{FreeKnown: true, Ratio: 2, Sizes: map[int][]uint64{3: {100, 200}}},
	}
	repair := Option{removes: true}
	for available, fits := range map[int64]bool{599: false, 600: true} {
		n.AvailableBytes = available
		if err := repair.CheckSpace(planner.Space{n}); (err == nil) != fits {
			t.Errorf("with %d bytes available: %v", available, err)
		}
	}
	if n.Disk = (planner.Disk{}); repair.CheckSpace(planner.Space{n}) == nil {
		t.Error("a node that did not report its disk counts as fitting")
	}
}
