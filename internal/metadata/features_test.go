package metadata

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// unknownField encodes a field from a newer release. Its field number is far above those in use.
func unknownField(value string) []byte {
	return protowire.AppendString(protowire.AppendTag(nil, 900, protowire.BytesType), value)
}

func addUnknownField(m proto.Message, value string) {
	r := m.ProtoReflect()
	r.SetUnknown(append(bytes.Clone(r.GetUnknown()), unknownField(value)...))
}

// Unknown fields from a newer release survive merging, modification, storing and reloading, both in
// the document and in its nested messages.
func TestFieldsOfLaterVersionsAreKept(t *testing.T) {
	c := bootstrapCluster(t, 2)
	id := nodeID(1)
	later := proto.CloneOf(c.node(1).current.Load().doc.wire)
	addUnknownField(later, "of the document")
	addUnknownField(later.Buckets[DefaultBucket], "of the entry")
	addUnknownField(later.Buckets[DefaultBucket].Bucket, "of the bucket")
	addUnknownField(later.Nodes[hex.EncodeToString(id[:])], "of the node")
	raw, err := proto.Marshal(later)
	if err != nil {
		t.Fatal(err)
	}
	m := c.node(0)
	if _, err := m.MergeRemote(t.Context(), raw); err != nil {
		t.Fatal(err)
	}
	if _, _, err := m.Catalog().Create(t.Context(), &pb.Bucket{Name: "b"}); err != nil {
		t.Fatal(err)
	}
	m = c.start(nodeID(0))
	for _, field := range []string{"of the document", "of the entry", "of the bucket", "of the node"} {
		if !bytes.Contains(m.EncodedDocument(), unknownField(field)) {
			t.Errorf("the field %s is lost", field)
		}
	}
}

// A member of an older release drops unknown fields from the entries that it forwards. Such entries
// must never replace the complete ones.
func TestFieldsDroppedByOlderReleaseSurviveMerge(t *testing.T) {
	for n := 1; n <= 255; n++ {
		entry := func(ttl int64) *peerpb.BucketEntry {
			return &peerpb.BucketEntry{Generation: 1, Bucket: &pb.Bucket{
				Name: strings.Repeat("x", n), Id: 7, N: 3, R: levelOrQuorum(nil), W: levelOrQuorum(nil), Conflict: 1, Durability: 1, CreatedHlc: 5, AlteredHlc: 9, TtlMs: ttl,
			}}
		}
		if compareEntries(entry(600_000), entry(0)) <= 0 || compareEntries(entry(0), entry(600_000)) >= 0 {
			t.Fatalf("a name of %d bytes: the entry without the field wins", n)
		}
	}
}

// A node neither merges nor starts with cluster metadata that requires a newer feature level.
func TestOldReleaseCannotJoin(t *testing.T) {
	c := bootstrapCluster(t, 2)
	later := proto.CloneOf(c.node(1).current.Load().doc.wire)
	later.Needs = CurrentFeatureLevel + 1
	raw, err := proto.Marshal(later)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(0).MergeRemote(t.Context(), raw); err == nil || !strings.Contains(err.Error(), "features of a newer version") {
		t.Errorf("merging newer metadata: %v", err)
	}
	d := newFakeDisk()
	d.meta[DocumentMetaKey], d.boundClusterID = raw, [16]byte(later.GetClusterId())
	o := c.node(0).opts
	o.Store = d
	if _, err := New(o); err == nil || !strings.Contains(err.Error(), "features of a newer version") {
		t.Errorf("starting with newer metadata: %v", err)
	}
}

func TestRecoveryObjectives(t *testing.T) {
	c := bootstrapCluster(t, 3)
	if b, _, err := c.node(0).Catalog().Create(t.Context(), &pb.Bucket{Name: "b", RpoMs: 5000}); err != nil || b.RPO != 5*time.Second || b.RTO != 0 {
		t.Fatalf("created %+v, %v", b, err)
	}
	if b, err := c.node(0).Catalog().Alter(t.Context(), &pb.AlterBucketRequest{Name: "b", RtoMs: proto.Int64(60_000)}); err != nil || b.RPO != 5*time.Second || b.RTO != time.Minute {
		t.Fatalf("altered to %+v, %v", b, err)
	}
	if _, err := c.node(0).Catalog().Alter(t.Context(),
		&pb.AlterBucketRequest{Name: "b", RtoMs: proto.Int64(-1)}); !errors.As(err, new(*InvalidSettingError)) {
		t.Errorf("a negative time: %v", err)
	}
}

func TestFeatureNeedsAllNodes(t *testing.T) {
	const feature = CurrentFeatureLevel
	c := bootstrapCluster(t, 3)
	announce := func(node int, level uint32) *Snapshot {
		t.Helper()
		a := c.attributes(nodeID(node))
		a.FeatureLevel = level
		if err := c.node(node).SetSelf(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		return c.node(0).Snapshot()
	}
	announce(2, feature-1)
	snap := announce(1, feature-1)
	const want = "this feature requires a newer Starling version; upgrade the following nodes first: n1, n2"
	if err := snap.CheckFeature(feature); err == nil || err.Error() != want || snap.MembersSupport(feature) {
		t.Errorf("with two members below the level: got %v; supported: %t", err, snap.MembersSupport(feature))
	}
	if err := snap.CheckFeature(feature - 1); err != nil || !snap.MembersSupport(feature-1) {
		t.Errorf("the level below is not supported: %v", err)
	}
	announce(1, feature)
	snap = announce(2, feature)
	if err := snap.CheckFeature(feature); err != nil || !snap.MembersSupport(feature) {
		t.Errorf("the level is not supported after the upgrade: %v", err)
	}
}

// A new cluster copies its members' attributes from gossip, so each member must correct its own level.
func TestNodesWithLongNamesReachTheCurrentLevel(t *testing.T) {
	c := newCluster(t, 3, func(o *Options) {
		o.ExpectedMembers, o.IsBootstrapNode, o.BootstrapInterval = 3, o.ID == nodeID(0), time.Millisecond
	})
	c.gossipsNoLevel = true
	c.bootstrapAll(t)
	c.converge(t)
	for i := range 3 {
		if snap := c.node(i).Snapshot(); !snap.MembersSupport(CurrentFeatureLevel) {
			t.Errorf("node %d: %v", i, snap.CheckFeature(CurrentFeatureLevel))
		}
	}
}

func TestRequiredLevelExcludesNodes(t *testing.T) {
	const feature = CurrentFeatureLevel
	c := bootstrapCluster(t, 2)
	joiner := NodeAttributes{Name: "joiner", FeatureLevel: feature - 1}
	if err := c.node(1).Snapshot().CheckCompatible(joiner); err != nil {
		t.Fatalf("before the feature is used: %v", err)
	}
	for _, level := range []uint32{feature, feature - 1} { // the level never decreases
		if err := c.node(0).raiseRequiredLevel(t.Context(), level); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		const want = "node joiner runs an old Starling version that lacks features used by the cluster; upgrade the node"
		if err := c.node(1).Snapshot().CheckCompatible(joiner); err == nil || err.Error() != want {
			t.Errorf("after a request for level %d: got %v, want %q", level, err, want)
		}
	}
	joiner.FeatureLevel = feature
	if err := c.node(1).Snapshot().CheckCompatible(joiner); err != nil {
		t.Errorf("after the upgrade: %v", err)
	}
}

// storeOldState changes the metadata of node 0 in a way that only an earlier release does.
func (c *cluster) storeOldState(t *testing.T, change func(*peerpb.ClusterDocument)) {
	t.Helper()
	_, err := c.node(0).update(t.Context(), func(cur *Document) (*Document, error) {
		w := proto.CloneOf(cur.wire)
		change(w)
		return newDocument(w)
	})
	if err != nil {
		t.Fatal(err)
	}
}
