package metadata

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// documentGenerator generates random versions of one cluster's metadata, as different nodes may
// hold them at different times.
type documentGenerator struct {
	r         *rand.Rand
	clusterID []byte
	epochs    map[uint64][]byte
}

func newDocumentGenerator(t testing.TB, seed uint64) *documentGenerator {
	u := &documentGenerator{
		r: rand.New(rand.NewPCG(seed, 1)), clusterID: bytes.Repeat([]byte{byte(seed%250) + 1}, clusterIDLen),
		epochs: make(map[uint64][]byte),
	}
	e := ring.Genesis(testLayout(t, 3, 0))
	for n := range uint64(3) {
		u.epochs[n] = ring.AppendEpoch(nil, e)
		var err error
		if e.Joint() {
			e, err = e.Commit()
		} else {
			e, err = e.Begin(testLayout(t, 4, n+1))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return u
}

// testLayout returns a layout with the given number of members.
func testLayout(t testing.TB, nodes int, version uint64) *ring.Layout {
	t.Helper()
	var members []ring.Member
	for i := range nodes {
		members = append(members, ring.Member{ID: nodeID(i), Weight: 1})
	}
	l, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 4, Replicas: 3, Version: version})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (u *documentGenerator) generate(t testing.TB) *Document {
	t.Helper()
	d := &peerpb.ClusterDocument{Name: "test", Nodes: make(map[string]*peerpb.NodeAttributes)}
	for i := range 3 {
		if u.r.IntN(2) == 0 {
			a := NodeAttributes{ID: nodeID(i), Name: fmt.Sprint("n", i), Generation: u.r.Uint64N(3), PeerAddr: fmt.Sprint(u.r.IntN(3))}
			d.Nodes[hex.EncodeToString(a.ID[:])] = a.Proto()
		}
	}
	if u.r.IntN(5) > 0 {
		d.ClusterId, d.Incarnation = u.clusterID, 0
		d.Epochs, d.Buckets = make(map[uint64][]byte), make(map[string]*peerpb.BucketEntry)
		for n := range 1 + u.r.Uint64N(3) {
			d.Epochs[n] = u.epochs[n]
			if n > 0 && u.r.IntN(2) == 0 {
				d.History = mergeHistory(d.History, map[uint64]*peerpb.EpochChange{n: u.historyEntry(n)})
			}
		}
		for _, name := range []string{"default", "a", "b"} {
			if u.r.IntN(3) > 0 {
				d.Buckets[name] = u.bucketEntry(name)
			}
		}
		if u.r.IntN(3) == 0 {
			// Keep the purge threshold consistent with the entries. Generation 2 is created at HLC
			// 20, so a document that still has a generation 1 entry must have a lower threshold.
			d.ForgottenHlc, d.ForgottenGeneration, d.Needs = 20, 1+u.r.Uint64N(2), BaseFeatureLevel
			for _, e := range d.Buckets {
				if e.Generation == 1 {
					d.ForgottenHlc = 10
				}
			}
		}
	}
	doc, err := newDocument(d)
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

// historyEntry returns a history entry for epoch n. Its install time is random, as it differs
// between nodes.
func (u *documentGenerator) historyEntry(n uint64) *peerpb.EpochChange {
	return &peerpb.EpochChange{Kind: peerpb.EpochChange_KIND_BEGUN, ToVersion: n, AtHlc: 1 + u.r.Uint64N(3)}
}

func (u *documentGenerator) bucketEntry(name string) *peerpb.BucketEntry {
	b, err := normalizeBucket(&pb.Bucket{Name: name, N: 1 + u.r.Uint32N(3), Durability: pb.Durability(1 + u.r.IntN(2))}, 3)
	if err != nil {
		panic(err)
	}
	e := &peerpb.BucketEntry{Bucket: b, Generation: 1 + u.r.Uint64N(2)}
	b.Id = BucketID(name, e.Generation)
	b.CreatedHlc = 10 * e.Generation
	b.AlteredHlc = b.CreatedHlc + u.r.Uint64N(2)
	if u.r.IntN(3) == 0 {
		e.Dropped, e.DroppedHlc = true, b.AlteredHlc+1+u.r.Uint64N(3)
	}
	return e
}

func mustMerge(t testing.TB, a, b *Document) *Document {
	t.Helper()
	m, err := Merge(a, b)
	if err != nil {
		t.Fatalf("merge: %v", err)
	}
	return m
}

func TestMergeIsSemilatticeJoin(t *testing.T) {
	for seed := range uint64(40) {
		u := newDocumentGenerator(t, seed)
		for range 20 {
			a, b, c := u.generate(t), u.generate(t), u.generate(t)
			ab := mustMerge(t, a, b)
			if ba := mustMerge(t, b, a); !bytes.Equal(ab.Bytes(), ba.Bytes()) || ab.Fingerprint() != ba.Fingerprint() {
				t.Fatalf("seed %d: not commutative", seed)
			}
			left, right := mustMerge(t, ab, c), mustMerge(t, a, mustMerge(t, b, c))
			if !bytes.Equal(left.Bytes(), right.Bytes()) {
				t.Fatalf("seed %d: not associative", seed)
			}
			if mustMerge(t, a, a) != a || mustMerge(t, ab, a) != ab || mustMerge(t, ab, b) != ab {
				t.Fatalf("seed %d: not idempotent", seed)
			}
			if plain, err := marshalDeterministic(ab.wire); err != nil || !bytes.Equal(plain, ab.Bytes()) {
				t.Fatalf("seed %d: the document is not encoded as protobuf does it: %v", seed, err)
			}
			again, err := DecodeDocument(ab.Bytes())
			if err != nil || !bytes.Equal(again.Bytes(), ab.Bytes()) {
				t.Fatalf("seed %d: a merged document does not decode to itself: %v", seed, err)
			}
			if ab.epoch != nil && again.epoch.Number != ab.epoch.Number {
				t.Fatalf("seed %d: the newest epoch is %d, was %d", seed, again.epoch.Number, ab.epoch.Number)
			}
		}
	}
}

func TestDecidedFieldsAreNeverOverwritten(t *testing.T) {
	u := newDocumentGenerator(t, 1)
	base := &peerpb.ClusterDocument{Name: "test", ClusterId: u.clusterID, Epochs: map[uint64][]byte{0: u.epochs[0]}}
	other := ring.Genesis(testLayout(t, 5, 0))
	for field, mutate := range map[string]func(*peerpb.ClusterDocument){
		"cluster name": func(d *peerpb.ClusterDocument) { d.Name = "another" },
		"cluster id":   func(d *peerpb.ClusterDocument) { d.ClusterId = bytes.Repeat([]byte{9}, clusterIDLen) },
		"incarnation":  func(d *peerpb.ClusterDocument) { d.Incarnation = 4 },
		"epoch 0": func(d *peerpb.ClusterDocument) {
			d.Epochs = map[uint64][]byte{0: ring.AppendEpoch(nil, other)}
		},
	} {
		changed := proto.CloneOf(base)
		mutate(changed)
		a, err := newDocument(base)
		if err != nil {
			t.Fatal(err)
		}
		b, err := newDocument(changed)
		if err != nil {
			t.Fatalf("%s: %v", field, err)
		}
		for _, pair := range [][2]*Document{{a, b}, {b, a}} {
			_, err := Merge(pair[0], pair[1])
			var conflict *ConflictError
			if !errors.As(err, &conflict) || conflict.Field != field || !errors.Is(err, ErrConflict) {
				t.Errorf("another %s: %v", field, err)
			}
		}
	}
}

func TestBucketEntryMergeOrder(t *testing.T) {
	b := func(altered uint64) *pb.Bucket { return &pb.Bucket{AlteredHlc: altered} }
	order := []*peerpb.BucketEntry{
		{Generation: 1, Bucket: b(5)},
		{Generation: 1, Bucket: b(9)},
		{Generation: 1, Bucket: b(5), Dropped: true, DroppedHlc: 6},
		{Generation: 2, Bucket: b(3)},
	}
	for i, x := range order {
		for j, y := range order {
			if got, want := compareEntries(x, y) > 0, i > j; got != want {
				t.Errorf("entry %d wins over entry %d: %v", i, j, got)
			}
		}
	}
}

func TestMalformedDocumentsAreRefused(t *testing.T) {
	u := newDocumentGenerator(t, 1)
	valid := func() *peerpb.ClusterDocument {
		h := nodeID(0)
		e := u.bucketEntry("b")
		return &peerpb.ClusterDocument{
			Name: "test", ClusterId: bytes.Clone(u.clusterID), Epochs: maps.Clone(u.epochs),
			Nodes:   map[string]*peerpb.NodeAttributes{hex.EncodeToString(h[:]): {Id: h[:], Name: "n"}},
			Buckets: map[string]*peerpb.BucketEntry{"b": e},
		}
	}
	if _, err := newDocument(valid()); err != nil {
		t.Fatal(err)
	}
	for what, mutate := range map[string]func(*peerpb.ClusterDocument){
		"no name":                    func(d *peerpb.ClusterDocument) { d.Name = "" },
		"a long name":                func(d *peerpb.ClusterDocument) { d.Name = strings.Repeat("x", 256) },
		"a short id":                 func(d *peerpb.ClusterDocument) { d.ClusterId = d.ClusterId[:15] },
		"an id of zeroes":            func(d *peerpb.ClusterDocument) { d.ClusterId = make([]byte, 16) },
		"epochs without an id":       func(d *peerpb.ClusterDocument) { d.ClusterId = nil },
		"an id without epochs":       func(d *peerpb.ClusterDocument) { d.Epochs = nil },
		"a torn epoch":               func(d *peerpb.ClusterDocument) { d.Epochs[0] = d.Epochs[0][:9] },
		"an epoch of another number": func(d *peerpb.ClusterDocument) { d.Epochs[7] = d.Epochs[0] },
		"a node under another's key": func(d *peerpb.ClusterDocument) {
			d.Nodes[strings.Repeat("ab", 16)] = anyValue(d.Nodes)
		},
		"a node without an id": func(d *peerpb.ClusterDocument) { d.Nodes[""] = &peerpb.NodeAttributes{} },
		"a node with a long name": func(d *peerpb.ClusterDocument) {
			anyValue(d.Nodes).Name = strings.Repeat("x", 256)
		},
		"an entry without a bucket":   func(d *peerpb.ClusterDocument) { d.Buckets["b"].Bucket = nil },
		"a bucket under another name": func(d *peerpb.ClusterDocument) { d.Buckets["c"] = d.Buckets["b"] },
		"n of 8":                      func(d *peerpb.ClusterDocument) { d.Buckets["b"].Bucket.N = 8 },
		"another id":                  func(d *peerpb.ClusterDocument) { d.Buckets["b"].Bucket.Id++ },
		"generation 0":                func(d *peerpb.ClusterDocument) { d.Buckets["b"].Generation = 0 },
		"a reservation":               func(d *peerpb.ClusterDocument) { d.Buckets["b"].Bucket.AlteredHlc = 0 },
		"a history of the future":     func(d *peerpb.ClusterDocument) { d.History = map[uint64]*peerpb.EpochChange{3: u.historyEntry(3)} },
		"an empty history entry": func(d *peerpb.ClusterDocument) {
			d.History = map[uint64]*peerpb.EpochChange{1: {}}
		},
		"a history entry for epoch 0": func(d *peerpb.ClusterDocument) { d.History = map[uint64]*peerpb.EpochChange{0: u.historyEntry(1)} },
		"a drop without its time":     func(d *peerpb.ClusterDocument) { d.Buckets["b"].Dropped, d.Buckets["b"].DroppedHlc = true, 0 },
	} {
		d := valid()
		mutate(d)
		if _, err := newDocument(d); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := DecodeDocument(make([]byte, MaxDocumentBytes+1)); !errors.Is(err, ErrMalformed) {
		t.Errorf("a huge document: %v", err)
	}
}

func anyValue[V any](m map[string]V) (v V) {
	for _, v = range m {
		return v
	}
	return v
}

func FuzzDecodeDocument(f *testing.F) {
	for seed := range uint64(4) {
		f.Add(newDocumentGenerator(f, seed).generate(f).Bytes())
	}
	f.Add([]byte{})
	f.Add([]byte{0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := DecodeDocument(b)
		if err != nil {
			if !errors.Is(err, ErrMalformed) {
				t.Fatalf("an untyped error: %v", err)
			}
			return
		}
		again, err := DecodeDocument(d.Bytes())
		if err != nil || again.Fingerprint() != d.Fingerprint() {
			t.Fatalf("does not decode to itself: %v", err)
		}
		newSnapshot(d, nil, nil)
		if m, err := Merge(d, again); err != nil || m != d {
			t.Fatalf("merging with itself: %v", err)
		}
	})
}

func FuzzPropose(f *testing.F) {
	c := newCluster(f, 2, func(o *Options) { o.ExpectedMembers = 2 })
	d, err := c.node(0).bootstrap.newCluster([]Candidate{{NodeAttributes: c.attributes(nodeID(0))}, {NodeAttributes: c.attributes(nodeID(1))}})
	if err != nil {
		f.Fatal(err)
	}
	for s := range int32(4) {
		f.Add(s, bytes.Repeat([]byte{1}, 16), d.Bytes())
	}
	own, err := emptyDocument("test")
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, step int32, id, doc []byte) {
		from := nodeID(0)
		v := bootstrapVoter{self: nodeID(1), cluster: "test", expectedMembers: 2, doc: own}
		r, err := v.handle(from, &peerpb.Propose{Step: peerpb.Propose_Step(step), ProposalId: id, FounderId: from[:], Document: doc})
		if err == nil && r.vote != nil && !(r.granted && len(id) == proposalIDLen) {
			t.Fatal("a vote without a grant, or for a malformed proposal")
		}
		if r.docToAdopt != nil {
			t.Fatal("the voter adopted a proposal that it had not voted for")
		}
	})
}
