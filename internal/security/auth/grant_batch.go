package auth

import (
	"maps"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// A batch of grants or revocations copies and encodes the access list only once. It runs with Manager.mu held, so
// work for each entry that grew with the list would delay every other revocation.

// withGrants returns a copy of d in which the grants are active.
func (m *Manager) withGrants(d *Document, grants []grant) (*Document, error) {
	entries := maps.Clone(d.entries)
	for _, g := range grants {
		e := entries[g]
		at, err := m.opts.Clock.NowAfter(e.grantedAt)
		if err != nil {
			return nil, err
		}
		entries[g] = grantState{revocations: e.revocations, revocationsSeenAtGrant: e.revocations, grantedAt: at}
	}
	return d.withEntries(entries).withEncodingWithinLimit()
}

// withRevocations returns a copy of d in which the grants are revoked. A grant that names neither a permission nor
// a role stands for everything that the grantee has, including the password and tokens.
//
// A revocation is recorded even if the grant is not active on this node, because a node on the other side of a
// network partition may have made the grant.
func (m *Manager) withRevocations(d *Document, grants []grant) (*Document, error) {
	revoked := map[grant]bool{}
	everything := map[string]bool{} // by grantee
	// A revocation applies to every bucket that has had its bucket's name, so these keys have no bucketID.
	byBucketName := map[grant]bool{}
	for _, g := range grants {
		if g.permission == 0 && g.role == "" {
			everything[g.grantee] = true
			continue
		}
		byBucketName[g] = true
		g.bucketID, _ = m.opts.Buckets.BucketID(g.bucket) // 0 if there is no such bucket
		revoked[g] = true
		if name, id, ok := ParseDroppedLabel(g.bucket); ok {
			g.bucket, g.bucketID = name, id
			revoked[g] = true
		}
	}
	for existing := range d.entries {
		unbound := existing
		unbound.bucketID = 0
		if everything[existing.grantee] || byBucketName[unbound] {
			revoked[existing] = true
		}
	}
	at, err := m.opts.Clock.NowAfter(0)
	if err != nil {
		return nil, err
	}
	next := d.withEntries(maps.Clone(d.entries))
	for g := range revoked {
		next.entries[g] = next.entries[g].revokedBy(m.opts.Self, at)
	}
	next.passwords = mergePasswords(d.passwords, nil)
	for _, g := range grants { // in order, so that a simulation is repeatable
		if everything[g.grantee] && !strings.HasPrefix(g.grantee, rolePrefix) {
			if next.passwords[g.grantee], err = m.changedPassword(d.passwords[g.grantee], ""); err != nil {
				return nil, err
			}
		}
	}
	return next.withEncoding()
}

// revokedBy returns the state of a grant after a node has revoked it at the given time.
func (e grantState) revokedBy(node ring.NodeID, at causal.HLC) grantState {
	revocations := make(map[ring.NodeID]uint64, len(e.revocations)+1)
	maps.Copy(revocations, e.revocations)
	// The node's entry in the version vector must increase with every revocation. Adding 1 is not
	// enough if a disk rollback has reset the entry, so also raise it to the current timestamp.
	revocations[node] = max(revocations[node]+1, uint64(at))
	e.revocations = revocations
	return e
}
