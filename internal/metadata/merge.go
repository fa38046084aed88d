package metadata

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/starling-db/starling/internal/peerpb"
)

// Merge combines two versions of the cluster metadata. It is commutative, associative and
// idempotent. If b adds nothing, Merge returns its first argument rather than a copy.
//
// It returns a *ConflictError if the documents differ in the cluster name, the cluster ID or the
// incarnation (see Manager.UnsafeRecover), or if their epochs contradict each other.
func Merge(a, b *Document) (*Document, error) {
	if a == b || bytes.Equal(a.encoded, b.encoded) {
		return a, nil
	}
	if a.wire.GetName() != b.wire.GetName() {
		return nil, &ConflictError{"cluster name",
			fmt.Sprintf("%q", a.wire.GetName()), fmt.Sprintf("%q", b.wire.GetName())}
	}
	out := &Document{wire: &peerpb.ClusterDocument{Name: a.wire.GetName()}}
	out.wire.ProtoReflect().SetUnknown(
		slices.MaxFunc([]protoreflect.RawFields{a.unknownFields(), b.unknownFields()}, compareEncodings))
	if err := mergeIdentity(out.wire, a.wire, b.wire); err != nil {
		return nil, err
	}
	if err := mergeEpochs(out, a, b); err != nil {
		return nil, err
	}
	out.wire.History = mergeHistory(a.wire.GetHistory(), b.wire.GetHistory())
	mergeBuckets(out.wire, a.wire, b.wire)
	mergeLosses(out.wire, a.wire, b.wire)
	out.wire.Archiving = mergeArchiving(a.wire.GetArchiving(), b.wire.GetArchiving())
	out.wire.BucketDefaults = changedLater(a.wire.GetBucketDefaults(), b.wire.GetBucketDefaults())
	out.wire.BucketLimits = mergeMaps(a.wire.GetBucketLimits(), b.wire.GetBucketLimits(), compareLimits)
	out.wire.SelfHealing = mergeHealing(a.wire.GetSelfHealing(), b.wire.GetSelfHealing(), out)
	out.wire.AccessCopy = max(a.wire.GetAccessCopy(), b.wire.GetAccessCopy())
	out.wire.Nodes = mergeMaps(a.wire.GetNodes(), b.wire.GetNodes(), compareNodes)
	out.wire.Departed = mergeDepartures(a.wire.GetDeparted(), b.wire.GetDeparted())
	out.pruneGoneNodes()
	if out.epoch != nil {
		out.wire.Staged = dropObsoleteStaged(mergeMaps(a.wire.GetStaged(), b.wire.GetStaged(), compareStaged),
			out.epoch.Base.Version())
	}
	if err := out.computeEncoding(a); err != nil {
		return nil, err
	}
	if bytes.Equal(out.encoded, a.encoded) {
		return a, nil
	}
	return out, nil
}

// mergeIdentity sets out's cluster ID and incarnation number from whichever input is bootstrapped.
// If both inputs are bootstrapped, their values must match. The incarnation changes only when an
// operator forces recovery from a lost majority (see Manager.UnsafeRecover).
func mergeIdentity(out, a, b *peerpb.ClusterDocument) error {
	switch {
	case len(a.GetClusterId()) == 0:
		a = b
	case len(b.GetClusterId()) == 0:
	case !bytes.Equal(a.GetClusterId(), b.GetClusterId()):
		return &ConflictError{"cluster id", hex.EncodeToString(a.GetClusterId()), hex.EncodeToString(b.GetClusterId())}
	case a.GetIncarnation() != b.GetIncarnation():
		return &ConflictError{"incarnation", fmt.Sprint(a.GetIncarnation()), fmt.Sprint(b.GetIncarnation())}
	}
	out.ClusterId, out.Incarnation = a.GetClusterId(), a.GetIncarnation()
	return nil
}

// pruneGoneNodes removes the attributes of former members that are permanently gone and no longer
// in the ring. Neither condition is ever reversed, so the result does not depend on the merge
// order.
func (d *Document) pruneGoneNodes() {
	d.wire.Nodes = filterOut(d.wire.GetNodes(), func(key string, n *peerpb.NodeAttributes) bool {
		dep := d.wire.GetDeparted()[key]
		return dep.GetGone() && !dep.GetCandidate() && !d.HasMember(toNodeID(n.GetId()))
	})
}

// unknownFields returns the top-level protobuf fields that this release does not know, which a
// newer release must have added. Merge cannot interpret them, so it keeps the unknown fields of
// whichever document has more bytes of them. Members that run the newer release merge the fields
// properly.
func (d *Document) unknownFields() protoreflect.RawFields { return d.wire.ProtoReflect().GetUnknown() }

// mergeMaps returns the union of two maps. If a key is in both, it keeps the greater value
// according to compare. It modifies neither map, but the result may be the same map as the first
// argument.
func mergeMaps[K comparable, V any](a, b map[K]V, compare func(x, y V) int) map[K]V {
	if len(b) == 0 {
		return a
	}
	out := cloneMap(a)
	for k, v := range b {
		if existing, ok := out[k]; !ok || compare(v, existing) > 0 {
			out[k] = v
		}
	}
	return out
}

// changedLater merges two versions of a setting. The later change wins.
func changedLater[M interface {
	proto.Message
	GetChangedHlc() uint64
}](a, b M) M {
	if cmp.Or(cmp.Compare(b.GetChangedHlc(), a.GetChangedHlc()), compareMessages(b, a)) > 0 {
		return b
	}
	return a
}

// cloneMap is like maps.Clone but never returns nil.
func cloneMap[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return make(map[K]V)
	}
	return maps.Clone(m)
}

// filterOut returns m without the entries for which remove returns true. It never modifies m, and
// copies it only if an entry matches.
func filterOut[K comparable, V any](m map[K]V, remove func(K, V) bool) map[K]V {
	for k, v := range m {
		if remove(k, v) {
			m = maps.Clone(m)
			maps.DeleteFunc(m, remove)
			break
		}
	}
	return m
}

// mergeEntries merges two maps of bucket entries, keyed by bucket name. It modifies neither map,
// but may return the first one rather than a copy.
func mergeEntries(a, b map[string]*peerpb.BucketEntry) map[string]*peerpb.BucketEntry {
	out := mergeMaps(a, b, compareEntries)
	for name, e := range b {
		out[name] = withIndexesAndSchemaOf(withIndexesAndSchemaOf(out[name], a[name]), e)
	}
	return out
}

// withIndexesAndSchemaOf returns bucket entry e, merged with the other entry's indexes and schema.
// Indexes and schemas have their own merge rules, whereas all other settings use last-write-wins.
func withIndexesAndSchemaOf(e, other *peerpb.BucketEntry) *peerpb.BucketEntry {
	return withSchemaOf(withIndexesOf(e, other), other)
}

// compareEntries orders two metadata entries for one bucket name; the greater one wins a merge. A
// recreated bucket (higher Bucket.Generation) beats its predecessor. Within a generation, a dropped
// entry beats a live one, and otherwise the later modification wins. Indexes and the schema are
// merged separately.
func compareEntries(x, y *peerpb.BucketEntry) int {
	return cmp.Or(
		cmp.Compare(x.GetGeneration(), y.GetGeneration()),
		compareBool(x.GetDropped(), y.GetDropped()),
		cmp.Compare(x.GetBucket().GetAlteredHlc(), y.GetBucket().GetAlteredHlc()),
		cmp.Compare(x.GetDroppedHlc(), y.GetDroppedHlc()),
		compareMessages(withoutIndexes(withoutSchema(x)), withoutIndexes(withoutSchema(y))),
	)
}

// compareNodes orders two versions of one node's attributes. The greater one wins a merge.
func compareNodes(x, y *peerpb.NodeAttributes) int {
	return cmp.Or(cmp.Compare(x.GetGeneration(), y.GetGeneration()), compareMessages(x, y))
}

// compareMessages is the final tiebreaker for merges, and prefers the longer encoding. Ties arise
// when a node forwards an entry without the fields that it does not know, or after a disk rollback.
func compareMessages(x, y proto.Message) int {
	xb, xerr := marshalDeterministic(x)
	yb, yerr := marshalDeterministic(y)
	if xerr != nil || yerr != nil {
		return 0 // unreachable: both messages were previously decoded or encoded
	}
	return compareEncodings(xb, yb)
}

// compareBool orders false before true.
func compareBool(x, y bool) int {
	switch {
	case x == y:
		return 0
	case x:
		return 1
	}
	return -1
}
