package metadata

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

func TestNothingIsVisibleBeforeItIsDurable(t *testing.T) {
	c := bootstrapCluster(t, 3)
	m, d := c.node(1), c.disks[nodeID(1)]
	before := m.Fingerprint()
	d.mu.Lock()
	d.writesUntilCrash = 0
	d.mu.Unlock()
	self := c.attributes(nodeID(1))
	self.PeerAddr = "elsewhere:1"
	if err := m.SetSelf(t.Context(), self); !errors.Is(err, errCrashed) {
		t.Fatalf("SetSelf on a failed disk: %v", err)
	}
	if m.Fingerprint() != before || m.Self().PeerAddr == "elsewhere:1" {
		t.Error("the change took effect without being durable")
	}
}

func TestANodeIsTheOnlyWriterOfItsEntry(t *testing.T) {
	c := bootstrapCluster(t, 2)
	m := c.node(0)
	generation := m.Self().Generation
	self := c.attributes(nodeID(0))
	if err := m.SetSelf(t.Context(), self); err != nil || m.Self().Generation != generation {
		t.Fatalf("the same attributes again: generation %d, %v", m.Self().Generation, err)
	}
	self.PeerAddr = "moved:7401"
	if err := m.SetSelf(t.Context(), self); err != nil || m.Self().Generation != generation+1 {
		t.Fatalf("another address: generation %d, %v", m.Self().Generation, err)
	}
	c.converge(t)
	if a := c.node(1).Snapshot().Nodes[nodeID(0)]; a.PeerAddr != "moved:7401" {
		t.Errorf("the peer knows %+v", a)
	}
	// The node restarts at its old address. Its entry must supersede the one that the cluster has
	// stored.
	stale := c.start(nodeID(0)) // start always sets the original address
	c.converge(t)
	if a := c.node(1).Snapshot().Nodes[nodeID(0)]; a.PeerAddr != "n0:7401" || a.Generation <= generation+1 || stale.Self() != a {
		t.Errorf("after the node has come back: %+v", a)
	}
}

func TestClusterNameCanChangeUntilTheNodeVotes(t *testing.T) {
	o := newCluster(t, 3, func(*Options) {}).node(0).opts
	o.Cluster = "corrected"
	m, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.saveMessage(bootstrapVoteMetaKey, &peerpb.Vote{ProposalId: []byte("promised")}); err != nil {
		t.Fatal(err)
	}
	o.Cluster = "third"
	if _, err := New(o); !errors.Is(err, ErrConflict) || !strings.Contains(err.Error(), `belongs to cluster "corrected"`) {
		t.Errorf("New with another name after a vote: %v", err)
	}
}

func TestADirectoryOfAnotherClusterIsRefused(t *testing.T) {
	a, b := bootstrapCluster(t, 1), bootstrapCluster(t, 1)
	a.disks[nodeID(0)].meta = b.disks[nodeID(0)].meta
	o := a.node(0).opts
	o.ClusterID = a.disks[nodeID(0)].boundClusterID
	if _, err := New(o); !errors.Is(err, ErrConflict) {
		t.Errorf("New with a document of another cluster: %v", err)
	}
	o.Cluster = "renamed"
	if _, err := New(o); !errors.Is(err, ErrConflict) {
		t.Errorf("New with another cluster name: %v", err)
	}
}

func TestMergeRemoteRejectsForeignMetadata(t *testing.T) {
	c := bootstrapCluster(t, 2)
	m := c.node(0)
	before := m.Fingerprint()
	if changed, err := m.MergeRemote(t.Context(), m.EncodedDocument()); changed || err != nil {
		t.Errorf("its own document: %v, %v", changed, err)
	}
	if _, err := m.MergeRemote(t.Context(), []byte("garbage")); !errors.Is(err, ErrMalformed) {
		t.Errorf("garbage: %v", err)
	}
	foreign := newDocumentGenerator(t, 77)
	for range 5 {
		d := foreign.generate(t)
		if _, err := m.MergeRemote(t.Context(), d.Bytes()); d.Bootstrapped() && !errors.Is(err, ErrConflict) {
			t.Errorf("another cluster's: %v", err)
		}
	}
	if m.Fingerprint() != before {
		t.Error("the document has changed")
	}
}

func TestNodeWithDataDoesNotBootstrap(t *testing.T) {
	c := newCluster(t, 1, func(o *Options) { o.ExpectedMembers, o.IsBootstrapNode, o.ClusterID = 1, true, [16]byte{5} })
	for range 3 {
		stepBootstrap(t, c, 0)
	}
	if m := c.node(0); m.Snapshot().Bootstrapped() || m.BootstrapStatus() == "" {
		t.Errorf("a node whose directory has a cluster ID bootstrapped a new cluster: %q", m.BootstrapStatus())
	}
}

func TestSubscribersNotifiedOnlyOnChange(t *testing.T) {
	c := bootstrapCluster(t, 1)
	m := c.node(0)
	var calls atomic.Int32
	m.OnChange(func() {
		m.OnChange(func() {}) // no lock is held
		calls.Add(1)
	})
	self := c.attributes(nodeID(0))
	for _, addr := range []string{"a:1", "a:1", "b:1"} {
		self.PeerAddr = addr
		if err := m.SetSelf(t.Context(), self); err != nil {
			t.Fatal(err)
		}
	}
	if n := calls.Load(); n != 2 {
		t.Errorf("%d calls for 2 changes", n)
	}
}

func TestMemberNamed(t *testing.T) {
	c := bootstrapCluster(t, 2)
	if id, ok := c.node(0).Snapshot().MemberNamed("n1"); !ok || id != nodeID(1) {
		t.Errorf("n1 is %v, %v", id, ok)
	}
	if _, ok := c.node(0).Snapshot().MemberNamed("n9"); ok {
		t.Error("MemberNamed found an unknown name")
	}
}

func TestLockWaitHonorsContext(t *testing.T) {
	c := bootstrapCluster(t, 1)
	release, err := workers.Acquire(t.Context(), c.node(0).stateLock)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := c.node(0).SetSelf(ctx, c.attributes(nodeID(0))); !errors.Is(err, context.Canceled) {
		t.Errorf("SetSelf while the lock is held: %v", err)
	}
}

func TestIsBootstrapNode(t *testing.T) {
	lookup := func(_ context.Context, host string) ([]string, error) {
		if host == "first.example" {
			return []string{"10.0.0.1"}, nil
		}
		return nil, &net.DNSError{Name: host}
	}
	for _, c := range []struct {
		expect int
		join   []string
		addr   string
		want   bool
	}{
		{1, nil, "10.0.0.1:7402", true},
		{1, []string{"10.0.0.9:7402"}, "10.0.0.1:7402", true},
		{0, []string{"10.0.0.1:7402"}, "10.0.0.1:7402", false},
		{3, nil, "10.0.0.1:7402", false},
		{3, []string{"10.0.0.1:7402", "10.0.0.2:7402"}, "10.0.0.1:7402", true},
		{3, []string{"10.0.0.1:7402", "10.0.0.2:7402"}, "10.0.0.2:7402", false},
		{3, []string{"10.0.0.1:7402"}, "10.0.0.1:7412", false},
		{3, []string{"First:7402"}, "first:7402", true},
		{3, []string{"first.example:7402"}, "10.0.0.1:7402", true},
		{3, []string{"second.example:7402"}, "10.0.0.1:7402", false},
		{3, []string{"first.example"}, "first.example", true},
	} {
		if got := IsBootstrapNode(t.Context(), c.expect, c.join, c.addr, lookup); got != c.want {
			t.Errorf("expect %d, join %v, address %s: %v", c.expect, c.join, c.addr, got)
		}
	}
}

func TestBootstrapPlan(t *testing.T) {
	cand := func(i int, name string) Candidate {
		return Candidate{NodeAttributes: NodeAttributes{ID: nodeID(i), Name: name}}
	}
	three := []Candidate{cand(0, "a"), cand(1, "b"), cand(2, "c")}
	proposal := []NodeAttributes{three[0].NodeAttributes, three[1].NodeAttributes, three[2].NodeAttributes}
	moved := cand(1, "b")
	moved.Zone = "other"
	bootstrapped := cand(3, "d")
	bootstrapped.Bootstrapped = true
	for name, c := range map[string]struct {
		s    bootstrapView
		want bootstrapStep
	}{
		"alone":                  {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: three[:1]}, stepWait},
		"complete":               {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: three}, stepPropose},
		"not the bootstrap node": {bootstrapView{expectedMembers: 3, candidates: three}, stepWait},
		"no --bootstrap-expect":  {bootstrapView{candidates: three}, stepWait},
		"two of one name":        {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: []Candidate{three[0], three[1], cand(2, "b")}}, stepWait},
		"a cluster is there": {bootstrapView{
			isBootstrapNode: true, expectedMembers: 3, candidates: append([]Candidate{bootstrapped}, three...),
		}, stepWait},
		"proposed": {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: three,
			proposedMembers: proposal}, stepCollectVotes},
		"one away":              {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: three[:2], proposedMembers: proposal}, stepWait},
		"one replaced":          {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: []Candidate{three[0], three[1], cand(4, "c")}, proposedMembers: proposal}, stepAbandon},
		"one in another zone":   {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: []Candidate{three[0], moved, three[2]}, proposedMembers: proposal}, stepAbandon},
		"former bootstrap node": {bootstrapView{expectedMembers: 3, candidates: three, proposedMembers: proposal}, stepAbandon},
		"expect flag removed":   {bootstrapView{candidates: three, proposedMembers: proposal}, stepAbandon},
		"has data":              {bootstrapView{isBootstrapNode: true, expectedMembers: 3, hasClusterID: true, candidates: three}, stepWait},
		"one declined, a fourth": {bootstrapView{isBootstrapNode: true, expectedMembers: 3,
			candidates: append([]Candidate{cand(4, "e")}, three...), proposedMembers: proposal, declinedNodes: map[ring.NodeID]bool{nodeID(2): true}}, stepAbandon},
		"one declined, no fourth": {bootstrapView{isBootstrapNode: true, expectedMembers: 3, candidates: three,
			proposedMembers: proposal, declinedNodes: map[ring.NodeID]bool{nodeID(2): true}}, stepWait},
	} {
		c.s.self = nodeID(0)
		if got, _, why := c.s.plan(); got != c.want || why == "" {
			t.Errorf("%s: step %d (%s), want %d", name, got, why, c.want)
		}
	}
	// A node that joins automatically must not ask the operator to run cluster join.
	if got, _, why := (bootstrapView{autoJoin: true, candidates: three}).plan(); got != stepWait || strings.Contains(why, "cluster join") {
		t.Errorf("a node that joins automatically: step %d (%s)", got, why)
	}
	// The reported reason must be accurate: a node cannot join if its name is taken or if it has
	// found no other node.
	me := cand(0, "d")
	for name, c := range map[string]struct {
		s    bootstrapView
		want string
	}{
		"name taken": {
			bootstrapView{candidates: []Candidate{bootstrapped, me}}, "a different --name",
		},
		"name taken, auto-join": {
			bootstrapView{autoJoin: true, candidates: []Candidate{bootstrapped, me}}, "a different --name",
		},
		"a cluster is there": {
			bootstrapView{hasSeeds: true, candidates: []Candidate{bootstrapped, three[0]}}, "cluster join a`",
		},
		"unreachable seeds":              {bootstrapView{hasSeeds: true, candidates: three[:1]}, "check --join and --cluster"},
		"no seeds":                       {bootstrapView{candidates: three[:1]}, "--bootstrap-expect 1"},
		"others without a cluster there": {bootstrapView{hasSeeds: true, candidates: three}, "cluster join a`"},
	} {
		c.s.self = nodeID(0)
		if _, _, why := c.s.plan(); !strings.Contains(why, c.want) {
			t.Errorf("%s: reason = %q, want %q", name, why, c.want)
		}
	}
	// The bootstrap node is always an initial member. The others are chosen by ID.
	s := bootstrapView{self: nodeID(9), isBootstrapNode: true, expectedMembers: 2, candidates: append([]Candidate{cand(9, "z")}, three...)}
	if _, members, _ := s.plan(); len(members) != 2 || members[0].ID != nodeID(9) || members[1].ID != nodeID(0) {
		t.Errorf("the initial members are %v", members)
	}
}

func TestMergeRemote(t *testing.T) {
	c := bootstrapCluster(t, 2)
	if _, err := c.node(1).MergeRemote(t.Context(), c.node(0).EncodedDocument()); err != nil {
		t.Fatal(err)
	}
	if c.node(0).Fingerprint() != c.node(1).Fingerprint() {
		t.Error("the documents still differ")
	}
}

func TestOptionsAreChecked(t *testing.T) {
	good := bootstrapCluster(t, 1).node(0).opts
	for what, mutate := range map[string]func(*Options){
		"no id":           func(o *Options) { o.ID = ring.NodeID{} },
		"no cluster name": func(o *Options) { o.Cluster = "" },
		"negative expect": func(o *Options) { o.ExpectedMembers = -1 },
		"no store":        func(o *Options) { o.Store = nil },
		"no peers":        func(o *Options) { o.Peers = nil },
	} {
		bad := good
		mutate(&bad)
		if _, err := New(bad); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
}
