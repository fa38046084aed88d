package auth

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/keyring"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxDocumentBytes limits the encoded size of the access list (see [Document]).
const maxDocumentBytes = 4 << 20

// ErrDocumentTooLarge is returned if a change would make the Document exceed its size limit.
var ErrDocumentTooLarge = fmt.Errorf("too many permissions: the permission list is limited to %d MiB",
	maxDocumentBytes>>20)

// Document is a node's copy of the access list: the grants, the password hashes, the revoked bearer
// tokens, the users' quotas and the cluster's shared keys. It is immutable: operations return a new
// Document.
type Document struct {
	entries       map[grant]grantState // all grants, including revoked ones
	keys          keyring.Ring
	passwords     map[string]passwordState // keyed by user name
	revokedTokens []string                 // sorted token IDs
	quotas        map[string]quotaState    // keyed by user name; includes removed quotas
	bytes         []byte                   // protobuf encoding of the fields above
	fingerprint   uint64                   // hash of the encoding
}

// grant assigns either a permission or a role to a grantee, which is a user or a role. bucket and
// prefix limit the scope of a permission. bucket is a name or a pattern that ends in "*", and
// prefix is a partition key prefix.
type grant struct {
	grantee    string
	permission pb.Right
	role       string
	bucket     string
	bucketID   uint64 // 0 unless bucket names a single bucket
	prefix     string
}

// grantState is the replicated state of one grant. It is immutable.
type grantState struct {
	// revocations is a version vector: it maps each node to the timestamp of that node's latest
	// revocation of this grant. revocationsSeenAtGrant is the granting node's copy of that vector
	// at the time of the grant. The grant is active only if no entry in revocations is newer than
	// in that copy. A concurrent revocation therefore wins.
	revocations, revocationsSeenAtGrant map[ring.NodeID]uint64
	grantedAt                           causal.HLC
}

// active reports whether the grant is in effect. That is the case if the granting node had already
// seen every revocation in e.revocations when it made the grant.
func (e grantState) active() bool {
	if e.grantedAt == 0 {
		return false
	}
	for node, last := range e.revocations {
		if e.revocationsSeenAtGrant[node] < last {
			return false
		}
	}
	return true
}

// merge returns the CRDT join of two nodes' states of the same grant. If both states record a
// grant, merge keeps the greater revocationsSeenAtGrant vector. A grant that was made after all
// known revocations therefore stays active.
func (e grantState) merge(o grantState) grantState {
	out := grantState{revocations: maps.Clone(e.revocations), revocationsSeenAtGrant: e.revocationsSeenAtGrant,
		grantedAt: e.grantedAt}
	if out.revocations == nil {
		out.revocations = make(map[ring.NodeID]uint64, len(o.revocations))
	}
	for node, last := range o.revocations {
		out.revocations[node] = max(out.revocations[node], last)
	}
	if e.grantedAt == 0 || o.grantedAt != 0 && vectorGreater(o.revocationsSeenAtGrant, e.revocationsSeenAtGrant) {
		out.revocationsSeenAtGrant = o.revocationsSeenAtGrant
	}
	out.grantedAt = max(e.grantedAt, o.grantedAt)
	return out
}

// vectorGreater reports whether version vector a sorts after b, comparing their entries in node ID
// order. If a dominates b, the result is true. Concurrent vectors get an arbitrary order that is
// the same on all nodes.
func vectorGreater(a, b map[ring.NodeID]uint64) bool {
	nodes := slices.Collect(maps.Keys(a))
	for node := range b {
		if _, both := a[node]; !both {
			nodes = append(nodes, node)
		}
	}
	slices.SortFunc(nodes, func(x, y ring.NodeID) int { return bytes.Compare(x[:], y[:]) })
	for _, node := range nodes {
		if a[node] != b[node] {
			return a[node] > b[node]
		}
	}
	return false
}

// withEncoding returns a copy of d with its encoding and fingerprint filled in. The encoding is
// stored on disk and sent to other nodes.
func (d Document) withEncoding() (*Document, error) {
	wire := &peerpb.AccessDocument{Keys: d.keys.Proto(), Passwords: passwordsToProto(d.passwords),
		RevokedTokens: d.revokedTokens, Quotas: quotasToProto(d.quotas)}
	for _, g := range d.sortedGrants() {
		e := d.entries[g]
		wire.Entries = append(wire.Entries, &peerpb.AccessEntry{
			Grant: g.proto(), BucketId: g.bucketID, Revoked: revocationsToProto(e.revocations),
			Seen: revocationsToProto(e.revocationsSeenAtGrant), GrantedHlc: uint64(e.grantedAt),
		})
	}
	var err error
	if d.bytes, err = (proto.MarshalOptions{Deterministic: true}).Marshal(wire); err != nil {
		return nil, err
	}
	sum := sha256.Sum256(d.bytes)
	d.fingerprint = binary.BigEndian.Uint64(sum[:])
	return &d, nil
}

// decodeDocument parses a Document that was received from another node or read from disk.
func decodeDocument(raw []byte) (*Document, error) {
	var wire peerpb.AccessDocument
	if err := protolimit.Unmarshal(raw, &wire); err != nil {
		return nil, fmt.Errorf("the permission list is corrupt: %w", err)
	}
	entries := make(map[grant]grantState, len(wire.GetEntries()))
	for _, w := range wire.GetEntries() {
		e := grantState{grantedAt: causal.HLC(w.GetGrantedHlc())}
		var err, seenErr error
		e.revocations, err = revocationsFromProto(w.GetRevoked())
		e.revocationsSeenAtGrant, seenErr = revocationsFromProto(w.GetSeen())
		if err = errors.Join(err, seenErr); err != nil {
			return nil, err
		}
		g := grantFromProto(w.GetGrant())
		g.bucketID = w.GetBucketId()
		entries[g] = e
	}
	keys, err := keyring.FromProto(wire.GetKeys())
	if err != nil {
		return nil, fmt.Errorf("the permission list is corrupt: %w", err)
	}
	passwords, err := passwordsFromProto(wire.GetPasswords())
	if err != nil {
		return nil, err
	}
	return Document{entries: entries, keys: keys, passwords: passwords, quotas: quotasFromProto(wire.GetQuotas()),
		revokedTokens: sortedUnion(wire.GetRevokedTokens(), nil)}.withEncoding()
}

func revocationsToProto(counts map[ring.NodeID]uint64) (out []*peerpb.Revocations) {
	for _, node := range slices.SortedFunc(maps.Keys(counts), func(a, b ring.NodeID) int {
		return bytes.Compare(a[:], b[:])
	}) {
		out = append(out, &peerpb.Revocations{NodeId: node[:], Last: counts[node]})
	}
	return out
}

func revocationsFromProto(in []*peerpb.Revocations) (map[ring.NodeID]uint64, error) {
	out := make(map[ring.NodeID]uint64, len(in))
	for _, r := range in {
		if len(r.GetNodeId()) != len(ring.NodeID{}) {
			return nil, errors.New("the permission list is corrupt: a node id is not 16 bytes long")
		}
		out[ring.NodeID(r.GetNodeId())] = r.GetLast()
	}
	return out, nil
}

func grantFromProto(g *pb.Grant) grant {
	return grant{grantee: g.GetTo(), permission: g.GetRight(), role: g.GetRole(), bucket: g.GetBucket(),
		prefix: string(g.GetPrefix())}
}

func (g grant) proto() *pb.Grant {
	return &pb.Grant{To: g.grantee, Right: g.permission, Role: g.role, Bucket: g.bucket, Prefix: []byte(g.prefix)}
}

// sortedGrants returns the keys of all entries, active or not, in a deterministic order.
func (d *Document) sortedGrants() []grant {
	return slices.SortedFunc(maps.Keys(d.entries), func(a, b grant) int {
		return cmp.Or(cmp.Compare(a.grantee, b.grantee), cmp.Compare(a.role, b.role),
			cmp.Compare(a.bucket, b.bucket), cmp.Compare(a.prefix, b.prefix),
			cmp.Compare(a.permission, b.permission), cmp.Compare(a.bucketID, b.bucketID))
	})
}

// merge returns the CRDT join of d and o, or d itself if o adds nothing.
func (d *Document) merge(o *Document) (*Document, error) {
	if o.fingerprint == d.fingerprint {
		return d, nil
	}
	entries := maps.Clone(d.entries)
	for g, e := range o.entries {
		entries[g] = entries[g].merge(e)
	}
	next, err := Document{entries: entries, keys: d.keys.Union(o.keys...),
		passwords:     mergePasswords(d.passwords, o.passwords),
		quotas:        mergeQuotas(d.quotas, o.quotas),
		revokedTokens: sortedUnion(d.revokedTokens, o.revokedTokens)}.withEncoding()
	if err != nil || next.fingerprint == d.fingerprint {
		return d, err
	}
	return next, nil
}

// withEntries returns a copy of d with its grants replaced by entries. The caller must call
// withEncoding on the result to fill in the encoding and fingerprint.
func (d *Document) withEntries(entries map[grant]grantState) Document {
	return Document{entries: entries, keys: d.keys, passwords: d.passwords, revokedTokens: d.revokedTokens,
		quotas: d.quotas}
}

// withEncodingWithinLimit is like withEncoding, but returns ErrDocumentTooLarge if the result
// exceeds maxDocumentBytes. It is used for changes that add access. Revocations are exempt from the
// limit so that they always succeed.
func (d Document) withEncodingWithinLimit() (*Document, error) {
	next, err := d.withEncoding()
	if err == nil && len(next.bytes) > maxDocumentBytes {
		return nil, ErrDocumentTooLarge
	}
	return next, err
}
