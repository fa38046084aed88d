package auth

import (
	"maps"
	"slices"

	"github.com/starling-db/starling/causal"
)

// ArchiveCopy is a snapshot of a cluster's users, password hashes and grants, as stored in the
// backup archive. It never includes the cluster's shared secret keys. It is immutable, and the zero
// value is empty.
type ArchiveCopy struct{ doc Document }

// ArchiveCopy returns this node's current users and grants.
func (m *Manager) ArchiveCopy() (ArchiveCopy, error) { return newArchiveCopy(m.current.Load().doc) }

// DecodeArchiveCopy is the inverse of ArchiveCopy.Bytes.
func DecodeArchiveCopy(raw []byte) (ArchiveCopy, error) {
	d, err := decodeDocument(raw)
	if err != nil {
		return ArchiveCopy{}, err
	}
	return newArchiveCopy(d)
}

func newArchiveCopy(d *Document) (ArchiveCopy, error) {
	out, err := Document{entries: d.entries, passwords: d.passwords}.withEncoding()
	if err != nil {
		return ArchiveCopy{}, err
	}
	return ArchiveCopy{*out}, nil
}

// Bytes returns the encoded copy, which the caller must not modify. It is empty for an empty copy.
func (c ArchiveCopy) Bytes() []byte { return c.doc.bytes }

// Fingerprint returns a hash of the encoded copy. Two non-empty copies with the same contents have
// the same fingerprint.
func (c ArchiveCopy) Fingerprint() uint64 { return c.doc.fingerprint }

// Merge returns a copy that has the changes of both c and other.
func (c ArchiveCopy) Merge(other ArchiveCopy) (ArchiveCopy, error) {
	if len(c.Bytes()) == 0 {
		return other, nil
	}
	d, err := c.doc.merge(&other.doc)
	if err != nil {
		return ArchiveCopy{}, err
	}
	return ArchiveCopy{*d}, nil
}

// lastChange returns when the grant was last made or revoked.
func (e grantState) lastChange() causal.HLC {
	last := e.grantedAt
	for _, at := range e.revocations {
		last = max(last, causal.HLC(at))
	}
	return last
}

// Backup is the set of grants and passwords that were in effect at one point in time, as
// reconstructed from the backup archive by BackupAt. The zero value is empty.
type Backup struct {
	grants    []grant
	passwords map[string]passwordState // keyed by user name
	// PasswordConflicts lists the users whose password was changed on both sides of a network
	// partition. Such a password was not in effect, so the backup omits it.
	PasswordConflicts []string
}

// BackupAt reconstructs the grants and passwords that were in effect at the given time. It needs
// the two archived copies around that time: "before" is the last copy written before it, and "next"
// is the following copy. Either copy may be empty.
func BackupAt(at causal.HLC, before, next ArchiveCopy) *Backup {
	state := Document{entries: make(map[grant]grantState), passwords: make(map[string]passwordState)}
	for _, c := range []ArchiveCopy{before, next} {
		for g, e := range c.doc.entries {
			if e.lastChange() <= at {
				state.entries[g] = state.entries[g].merge(e)
			}
		}
		for user, p := range c.doc.passwords {
			if p.lastChange() <= at {
				state.passwords[user] = state.passwords[user].merge(p)
			}
		}
	}
	b := &Backup{passwords: make(map[string]passwordState)}
	b.grants = slices.DeleteFunc(state.sortedGrants(), func(g grant) bool { return !state.entries[g].active() })
	for _, user := range slices.Sorted(maps.Keys(state.passwords)) {
		switch p := state.passwords[user]; {
		case p.hasConflict():
			b.PasswordConflicts = append(b.PasswordConflicts, user)
		case p.hash.Reveal() != "":
			b.passwords[user] = p
		}
	}
	return b
}

// FilterBucketGrants removes the grants on each bucket for which keep returns false. Wildcard and
// cluster-wide grants are not affected. Filtering ensures that a grant on a dropped bucket does not
// apply to a later bucket of the same name.
func (b *Backup) FilterBucketGrants(keep func(name string, id uint64) bool) {
	b.grants = slices.DeleteFunc(b.grants, func(g grant) bool { return g.bucketID != 0 && !keep(g.bucket, g.bucketID) })
}

// PrincipalNames returns the sorted names of all users and roles. Role names start with "@".
func (b *Backup) PrincipalNames() []string {
	names := slices.Collect(maps.Keys(b.passwords))
	for _, g := range b.grants {
		names = append(names, g.grantee)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// PrincipalsRevokedIn compares the backup with later, a newer copy. It returns the sorted names of
// the users and roles that have since lost a grant, or whose password has since changed.
func (b *Backup) PrincipalsRevokedIn(later ArchiveCopy) (names []string) {
	for _, g := range b.grants {
		if e, known := later.doc.entries[g]; known && !e.active() {
			names = append(names, g.grantee)
		}
	}
	for user, p := range b.passwords {
		if current, known := later.doc.passwords[user]; known && current.hash.Reveal() != p.hash.Reveal() {
			names = append(names, user)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ImportResult describes the effect of Manager.Import.
type ImportResult struct {
	// GrantsAdded and PasswordsAdded are the numbers of grants and passwords that the import adds.
	GrantsAdded, PasswordsAdded int
	// KeptPasswords lists the users whose archived password is skipped because their password was
	// set or removed in this cluster.
	KeptPasswords []string
	// KeptRevocations lists the users and roles for which an archived grant is skipped, because the
	// grant was revoked in this cluster.
	KeptRevocations []string
	// MergedPrincipals lists the users and roles that exist both in this cluster and in the backup,
	// and to which the import adds a grant, a password or a role member.
	MergedPrincipals []string
}

// Import adds the grants and passwords of a backup to this cluster. If apply is false, it only
// reports what would change. A grant on a specific bucket is attached to this cluster's bucket of
// the same name. That bucket must exist if apply is true.
//
// Import never overrides a grant, revocation or password of this cluster, so it is idempotent and
// takes no access away. Imported entries have an empty grantState.revocationsSeenAtGrant, so any
// revocation or password change overrides them, even one that has not reached this node yet.
// Importing a password does not count as a password change, so existing bearer tokens stay valid.
func (m *Manager) Import(b *Backup, apply bool) (out ImportResult, err error) {
	err = m.update(func(d *Document) (*Document, error) {
		at, err := m.opts.Clock.NowAfter(0)
		if err != nil {
			return nil, err
		}
		next := d.withEntries(maps.Clone(d.entries))
		next.passwords = mergePasswords(d.passwords, nil)
		local := collectExistingPrincipals(d)
		for _, g := range b.grants {
			if g.bucketID != 0 {
				if g.bucketID, err = m.opts.Buckets.BucketID(g.bucket); err != nil && apply {
					return nil, err
				}
			}
			out.importGrantInto(&next, local, g, at)
		}
		for _, user := range slices.Sorted(maps.Keys(b.passwords)) {
			out.addPassword(&next, local, user, passwordState{b.passwords[user].hash, grantState{grantedAt: at}})
		}
		if out.GrantsAdded+out.PasswordsAdded == 0 {
			return d, nil
		}
		encoded, err := next.withEncodingWithinLimit()
		if !apply {
			return d, err
		}
		return encoded, err
	})
	out.KeptRevocations = slices.Compact(out.KeptRevocations)
	slices.Sort(out.MergedPrincipals)
	out.MergedPrincipals = slices.Compact(out.MergedPrincipals)
	return out, err
}

// existingPrincipals describes the users and roles of a cluster before an import.
type existingPrincipals struct {
	// namesInUse holds the names that have a grant or a password, and the roles that have a member.
	namesInUse map[string]bool
	// removedUsers holds the users who have no grant and whose password was removed. Import skips
	// their archived grants, because an administrator may have revoked all of their permissions.
	// Such a revocation removes the password, and leaves no other record if the user had no grants
	// in this cluster.
	removedUsers map[string]bool
	// revokedGrants holds the revoked grants. Their bucketID is set to 0 so that they match by
	// bucket name, because restoring a bucket can change its ID.
	revokedGrants map[grant]bool
}

func collectExistingPrincipals(d *Document) existingPrincipals {
	l := existingPrincipals{make(map[string]bool), make(map[string]bool), make(map[grant]bool)}
	for g, e := range d.entries {
		if !e.active() {
			g.bucketID = 0
			l.revokedGrants[g] = true
			continue
		}
		l.namesInUse[g.grantee] = true
		if g.role != "" {
			l.namesInUse[rolePrefix+g.role] = true
		}
	}
	for user, p := range d.passwords {
		if p.hash.Reveal() != "" {
			l.namesInUse[user] = true
		}
		l.removedUsers[user] = !l.namesInUse[user]
	}
	return l
}

// importGrantInto adds the archived grant g to d and records the outcome in i. It skips a grant that is
// already active or that this cluster has revoked.
func (i *ImportResult) importGrantInto(dst *Document, local existingPrincipals, archived grant, at causal.HLC) {
	unbound := archived
	unbound.bucketID = 0
	switch {
	case dst.entries[archived].active():
	case local.revokedGrants[unbound] || local.removedUsers[archived.grantee]:
		i.KeptRevocations = append(i.KeptRevocations, archived.grantee)
	default:
		dst.entries[archived] = grantState{grantedAt: at}
		i.GrantsAdded++
		i.recordNameCollision(local, archived.grantee)
		if archived.role != "" {
			i.recordNameCollision(local, rolePrefix+archived.role)
		}
	}
}

func (i *ImportResult) addPassword(d *Document, local existingPrincipals, user string, p passwordState) {
	switch existing, known := d.passwords[user]; {
	case !known:
		d.passwords[user] = p
		i.PasswordsAdded++
		i.recordNameCollision(local, user)
	case existing.hash.Reveal() != p.hash.Reveal():
		i.KeptPasswords = append(i.KeptPasswords, user)
	}
}

func (i *ImportResult) recordNameCollision(local existingPrincipals, name string) {
	if local.namesInUse[name] {
		i.MergedPrincipals = append(i.MergedPrincipals, name)
	}
}
