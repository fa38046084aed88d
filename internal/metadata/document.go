package metadata

import (
	"bytes"
	"encoding/hex"
	"errors"

	"github.com/spaolacci/murmur3"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

const (
	// MaxDocumentBytes is the maximum size of the encoded cluster metadata. It is below
	// memberlist's limit of 20 MiB.
	MaxDocumentBytes = 16 << 20

	// maxEpochs limits the number of epochs in cluster metadata received from a peer. Only the
	// newest is kept.
	maxEpochs = 64

	maxNodes     = 4096 // maximum number of nodes that the cluster metadata can list
	maxNameBytes = 255  // maximum bytes in a cluster, node or zone name, or an address
	clusterIDLen = 16
)

// Document is a validated, immutable version of the cluster metadata.
type Document struct {
	wire  *peerpb.ClusterDocument // protobuf form; immutable, because Documents share its parts
	epoch *ring.Epoch             // the decoded epoch of wire; nil before bootstrap
	// encoded is the deterministic encoding of wire, and fingerprint is its hash. buckets caches
	// the encoding of each bucket entry, sorted by name.
	encoded     []byte
	fingerprint uint64
	buckets     []encodedBucket
}

// emptyDocument returns a new node's initial cluster metadata, which holds only the cluster name.
func emptyDocument(cluster string) (*Document, error) {
	return newDocument(&peerpb.ClusterDocument{Name: cluster})
}

// DecodeDocument decodes and validates a document. All errors wrap ErrMalformed. Unknown fields are
// preserved and forwarded to other nodes.
func DecodeDocument(b []byte) (*Document, error) {
	wire, err := decodeWire(b)
	if err != nil {
		return nil, err
	}
	return newDocument(wire)
}

// decodeWire unmarshals cluster metadata and validates only its size.
func decodeWire(b []byte) (*peerpb.ClusterDocument, error) {
	if len(b) > MaxDocumentBytes {
		return nil, malformedErrorf("size is %d bytes (maximum %d)", len(b), MaxDocumentBytes)
	}
	wire := new(peerpb.ClusterDocument)
	if err := protolimit.Unmarshal(b, wire); err != nil {
		return nil, malformedErrorf("invalid protobuf message: %w", err)
	}
	return wire, nil
}

// newDocument validates wire and takes ownership of it.
func newDocument(wire *peerpb.ClusterDocument) (*Document, error) {
	d := &Document{wire: wire}
	if n := len(wire.GetEpochs()); n > maxEpochs {
		return nil, malformedErrorf("too many ring epochs: %d (maximum %d)", n, maxEpochs)
	}
	for n, b := range wire.GetEpochs() {
		e, err := ring.DecodeEpoch(b)
		if err != nil {
			return nil, malformedErrorf("epoch %d: %w", n, err)
		}
		if e.Number != n {
			return nil, malformedErrorf("the entry stored under epoch number %d describes a different epoch (%d)",
				n, e.Number)
		}
		if d.epoch == nil || e.Number > d.epoch.Number {
			d.epoch = e
		}
	}
	if d.epoch != nil {
		d.dropOldEpochs()
	}
	if err := checkDocument(wire, nil); err != nil {
		return nil, err
	}
	return d, d.computeEncoding(nil)
}

// computeEncoding sets d.buckets, d.encoded and d.fingerprint from d.wire. If prev is not nil, the
// encodings of unchanged buckets are reused from prev.
func (d *Document) computeEncoding(prev *Document) error {
	var err error
	if d.buckets, err = encodeBuckets(d.wire.GetBuckets(), prev); err == nil {
		d.encoded, err = encode(d.wire, d.buckets)
	}
	if err != nil {
		return malformedErrorf("failed to encode: %w", err)
	}
	if len(d.encoded) > MaxDocumentBytes {
		return malformedErrorf("the size has grown to %d bytes (maximum %d)", len(d.encoded), MaxDocumentBytes)
	}
	d.fingerprint = murmur3.Sum64(d.encoded)
	return nil
}

// Bytes returns the encoded document. The caller must not modify it.
func (d *Document) Bytes() []byte { return d.encoded }

// Fingerprint returns a hash of the encoded document. Equal documents have equal fingerprints.
func (d *Document) Fingerprint() uint64 { return d.fingerprint }

// Bootstrapped reports whether the document belongs to a bootstrapped cluster.
func (d *Document) Bootstrapped() bool { return len(d.wire.GetClusterId()) > 0 }

// HasMember reports whether id is a current or joining member in the document's epoch.
func (d *Document) HasMember(id ring.NodeID) bool {
	return d.epoch != nil && (isMember(d.epoch.Base, id) || isMember(d.epoch.Next, id))
}

func isMember(l *ring.Layout, id ring.NodeID) bool {
	if l == nil {
		return false
	}
	_, ok := l.Member(id)
	return ok
}

// checkDocument validates everything except the content of epochs. checked holds bucket entries
// that are known to be valid; they are not validated again.
func checkDocument(d *peerpb.ClusterDocument, checked map[string]*peerpb.BucketEntry) error {
	if n := len(d.GetName()); n == 0 || n > maxNameBytes {
		return malformedErrorf("the cluster name is %d bytes long, but must be 1 to %d bytes", n, maxNameBytes)
	}
	switch len(d.GetClusterId()) {
	case 0:
		if len(d.GetEpochs()) > 0 || len(d.GetBuckets()) > 0 || d.GetIncarnation() > 0 ||
			len(d.GetHistory())+len(d.GetStaged())+len(d.GetDeparted())+len(d.GetLosses()) > 0 ||
			d.GetSelfHealing() != nil || len(d.GetBucketLimits()) > 0 {
			return malformedErrorf("the metadata contains cluster state (such as epochs or buckets) but no cluster id")
		}
	case clusterIDLen:
		if len(d.GetEpochs()) == 0 {
			return malformedErrorf("the metadata has a cluster id but no ring epochs")
		}
		if bytes.Equal(d.GetClusterId(), make([]byte, clusterIDLen)) {
			return malformedErrorf("the cluster id is all zeros")
		}
	default:
		return malformedErrorf("the cluster id is %d bytes long, expected %d", len(d.GetClusterId()), clusterIDLen)
	}
	if err := errors.Join(checkHistory(d), checkStagedChanges(d), checkDepartures(d), checkLosses(d),
		checkHealing(d), checkLimits(d)); err != nil {
		return err
	}
	if len(d.GetNodes()) > maxNodes {
		return malformedErrorf("too many nodes: %d (maximum %d)", len(d.GetNodes()), maxNodes)
	}
	for key, n := range d.GetNodes() {
		if err := checkNode(key, n); err != nil {
			return err
		}
	}
	for name, e := range d.GetBuckets() {
		if e != nil && checked[name] == e {
			continue
		}
		if err := checkEntry(name, e); err != nil {
			return err
		}
		// A bucket cannot be modified before it is created. This check deliberately rejects name
		// reservations too, whose modification time is zero: a document holds only committed buckets.
		if e.GetBucket().GetAlteredHlc() < e.GetBucket().GetCreatedHlc() {
			return malformedErrorf("the modification time of bucket %q is earlier than its creation time", name)
		}
	}
	return nil
}

// checkNode validates a node's attributes. key is their map key, which must be the node ID in hex.
func checkNode(key string, n *peerpb.NodeAttributes) error {
	id := n.GetId()
	if len(id) != len(ring.NodeID{}) || hex.EncodeToString(id) != key || (ring.NodeID)(id).IsZero() {
		return malformedErrorf("node %q has the invalid id %x", key, id)
	}
	for _, s := range []string{n.GetName(), n.GetZone(), n.GetClientAddr(), n.GetPeerAddr(),
		n.GetGossipAddr(), n.GetHttpAddr(), n.GetVersion()} {
		if len(s) > maxNameBytes {
			return malformedErrorf("node %s has an attribute of %d bytes (maximum %d)", key, len(s), maxNameBytes)
		}
	}
	return nil
}

// checkEntry validates a bucket entry. It does not check the modification time, so it also accepts
// bucket name reservations, which are entries with a modification time of zero.
func checkEntry(name string, e *peerpb.BucketEntry) error {
	b := e.GetBucket()
	if b.GetName() != name {
		return malformedErrorf("the entry stored under bucket name %q describes a bucket with a different name", name)
	}
	// Check R and W against the maximum, because the entry holds only the bucket's original N. The
	// current N is in the epoch.
	if err := checkSettings(b, ring.MaxPlacedReplicas); err != nil {
		return malformedErrorf("invalid bucket settings: %w", err)
	}
	if b.GetN() > MaxReplicas && b.GetSharedGroup() == 0 { // N would be taken for the number of another group
		return malformedErrorf("bucket %q has %d replicas but no replication group", name, b.GetN())
	}
	if g := e.GetGeneration(); g == 0 || g > maxGeneration || b.GetId() != BucketID(name, g) {
		return malformedErrorf("bucket %q has an invalid generation or id", name)
	}
	if b.GetCreatedHlc() == 0 || e.GetDropped() != (e.GetDroppedHlc() > 0) {
		return malformedErrorf("bucket %q has invalid timestamps", name)
	}
	return nil
}
