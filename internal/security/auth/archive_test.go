package auth

import (
	"bytes"
	"crypto/rand"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// archivedCopy returns m.ArchiveCopy after encoding and decoding it.
func (m *Manager) archivedCopy(t *testing.T) ArchiveCopy {
	t.Helper()
	c, err := m.ArchiveCopy()
	noError(t, err)
	c, err = DecodeArchiveCopy(c.Bytes())
	noError(t, err)
	return c
}

func readGrant(to, bucket string) *pb.Grant {
	return &pb.Grant{To: to, Right: pb.Right_RIGHT_READ, Bucket: bucket}
}

func TestArchiveCopyOmitsSharedKeys(t *testing.T) {
	var clock causal.HLC
	m := newManager(t, 1, &clock, nil)
	noError(t, m.RotateKeys(time.Now(), rand.Reader))
	if c := m.archivedCopy(t); len(c.Bytes()) != 0 {
		t.Errorf("the copy of a cluster without users has %d bytes", len(c.Bytes()))
	}
	m.mustGrantOrRevoke(t, false, readGrant("app", "*"))
	c, err := m.ArchiveCopy()
	noError(t, err)
	secret := m.Keys().Proto()[0].GetSecret()
	if !bytes.Contains(m.EncodedDocument(), secret) || bytes.Contains(c.Bytes(), secret) {
		t.Error("the shared key must be in the document and not in the copy")
	}
}

func TestBackupAt(t *testing.T) {
	var clock causal.HLC
	m := newManager(t, 1, &clock, nil)
	m.mustGrantOrRevoke(t, false, readGrant("kept", "*"), readGrant("revoked-before", "*"), readGrant("revoked-after", "*"))
	noError(t, m.SetPassword("changed-after", "old"))
	before := m.archivedCopy(t)
	m.mustGrantOrRevoke(t, false, readGrant("archived-late", "*"))
	m.mustGrantOrRevoke(t, true, readGrant("revoked-before", "*"))
	at := clock
	m.mustGrantOrRevoke(t, true, readGrant("revoked-after", "*"))
	m.mustGrantOrRevoke(t, false, readGrant("granted-after", "*"))
	noError(t, m.SetPassword("changed-after", "new"))
	next := m.archivedCopy(t)

	b := BackupAt(at, before, next)
	if got, want := b.PrincipalNames(),
		[]string{"archived-late", "changed-after", "kept", "revoked-after"}; !slices.Equal(got, want) {
		t.Errorf("the users are %v, want %v", got, want)
	}
	if got := b.passwords["changed-after"].hash.Reveal(); got != "old" {
		t.Errorf("the password is %q", got)
	}
	if got, want := b.PrincipalsRevokedIn(next), []string{"changed-after", "revoked-after"}; !slices.Equal(got, want) {
		t.Errorf("revoked later: %v, want %v", got, want)
	}
}

func TestImport(t *testing.T) {
	var clock causal.HLC
	oldBuckets := map[string]uint64{"carts": 1, "logs": 2}
	old := newManager(t, 1, &clock, oldBuckets)
	old.mustGrantOrRevoke(t, false, readGrant("@reader", "carts"), &pb.Grant{To: "app", Role: "reader"},
		readGrant("stale", "logs"), readGrant("fired", "carts"), readGrant("elsewhere", "carts"))
	oldBuckets["logs"] = 3 // dropped and created again
	for _, user := range []string{"app", "ann", AdminUser} {
		noError(t, old.SetPassword(user, "archived"))
	}
	b := BackupAt(clock, old.archivedCopy(t), ArchiveCopy{})
	b.FilterBucketGrants(func(name string, id uint64) bool { return oldBuckets[name] == id })

	buckets, now := map[string]uint64{}, time.Now()
	m, peer := newManager(t, 2, &clock, buckets), newManager(t, 3, &clock, buckets)
	noError(t, m.RotateKeys(now, rand.Reader))
	token, err := m.NewToken(AdminUser, AdminUser, now, time.Hour)
	noError(t, err)
	noError(t, m.SetPassword("ann", "local"))
	m.mustGrantOrRevoke(t, true, readGrant("fired", "carts"))

	want := ImportResult{GrantsAdded: 3, PasswordsAdded: 2, KeptPasswords: []string{"ann"},
		KeptRevocations: []string{"fired"}}
	unchanged := m.Fingerprint()
	if got, err := m.Import(b, false); err != nil || !reflect.DeepEqual(got, want) || m.Fingerprint() != unchanged {
		t.Fatalf("the dry run returned %+v, %v, want %+v and no change", got, err, want)
	}
	buckets["carts"], buckets["logs"] = 11, 12
	peer.mustGrantOrRevoke(t, true, readGrant("elsewhere", "carts")) // m has not seen this revocation
	if got, err := m.Import(b, true); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("Import returned %+v, %v, want %+v", got, err, want)
	}
	noError(t, m.Merge(peer.EncodedDocument()))
	mayRead := func(user, bucket string) bool {
		return m.Permissions().Allows(user, Requirement{Permission: pb.Right_RIGHT_READ, Bucket: bucket,
			BucketID: buckets[bucket]})
	}
	if !mayRead("app", "carts") || mayRead("stale", "logs") || mayRead("fired", "carts") || mayRead("elsewhere", "carts") {
		t.Errorf("the grants are %v", m.ListGrants())
	}
	if user, err := m.VerifyToken(token.Text.Reveal(), now); err != nil || user != AdminUser {
		t.Errorf("the operator's token is no longer valid: %v", err)
	}
	passwords := m.current.Load().doc.passwords
	if passwords["app"].hash.Reveal() != "archived" || passwords["app"].hasConflict() ||
		passwords["ann"].hash.Reveal() != "local" {
		t.Error("app must get the archived password, and ann must keep hers")
	}

	m.mustGrantOrRevoke(t, true, &pb.Grant{To: "app"})
	unchanged = m.Fingerprint()
	if got, err := m.Import(b, true); err != nil || got.GrantsAdded+got.PasswordsAdded != 0 ||
		m.Fingerprint() != unchanged {
		t.Errorf("a second import returned %+v, %v, and must not undo a revocation", got, err)
	}
}

func TestImportKeepsLocalRevocations(t *testing.T) {
	var clock causal.HLC
	old := newManager(t, 1, &clock, map[string]uint64{"carts": 1})
	old.mustGrantOrRevoke(t, false, readGrant("removed", "*"), readGrant("revoked", "carts"))
	b := BackupAt(clock, old.archivedCopy(t), ArchiveCopy{})

	buckets := map[string]uint64{"carts": 11}
	m := newManager(t, 2, &clock, buckets)
	m.mustGrantOrRevoke(t, true, &pb.Grant{To: "removed"}, readGrant("revoked", "carts"))
	buckets["carts"] = 12 // dropped, and created again by the restore
	got, err := m.Import(b, true)
	if err != nil || len(m.ListGrants()) != 0 || !slices.Equal(got.KeptRevocations, []string{"removed", "revoked"}) {
		t.Errorf("Import returned %+v, %v, and the grants are %v", got, err, m.ListGrants())
	}
}

func TestImportReportsNameCollisions(t *testing.T) {
	var clock causal.HLC
	old, m := newManager(t, 1, &clock, nil), newManager(t, 2, &clock, nil)
	old.mustGrantOrRevoke(t, false, readGrant("@ops", "*"), readGrant("ann", "*"), readGrant("new", "*"),
		readGrant("new", "logs*"), readGrant("same", "*"), &pb.Grant{To: "new", Role: "dba"})
	noError(t, old.SetPassword("bob", "archived"))
	b := BackupAt(clock, old.archivedCopy(t), ArchiveCopy{})

	m.mustGrantOrRevoke(t, false, &pb.Grant{To: "intern", Role: "ops"}, readGrant("@dba", "*"), readGrant("bob", "*"), readGrant("same", "*"))
	noError(t, m.SetPassword("ann", "local"))
	for _, want := range [][]string{{"@dba", "@ops", "ann", "bob"}, nil} {
		if got, err := m.Import(b, true); err != nil || !slices.Equal(got.MergedPrincipals, want) {
			t.Errorf("Import returned %+v, %v, want the collisions %v", got, err, want)
		}
	}
}

// Canceling a restore drops a bucket, which the operate permission does not allow.
func TestCancelRestoreRequiresAdmin(t *testing.T) {
	var clock causal.HLC
	m := newManager(t, 1, &clock, nil)
	m.mustGrantOrRevoke(t, false, &pb.Grant{To: "oncall", Right: pb.Right_RIGHT_OPERATE}, &pb.Grant{To: "dba", Right: pb.Right_RIGHT_ADMIN})
	canCancel := func(user, id string) bool {
		return m.Permissions().Authorize(user, pb.Cluster_CancelTask_FullMethodName, &pb.CancelTaskRequest{Id: id}, nil) == nil
	}
	if canCancel("oncall", "restore:1") || !canCancel("dba", "restore:1") ||
		!canCancel("oncall", "n1:1") || canCancel("stranger", "n1:1") {
		t.Error("a restore must require admin, and other tasks operate")
	}
}

func TestConcurrentlyImportedPasswordsConverge(t *testing.T) {
	var clock causal.HLC
	imported := func(hash string) (state passwordState) {
		old, m := newManager(t, 1, &clock, nil), newManager(t, 2, &clock, nil)
		noError(t, old.SetPassword("ann", hash))
		_, err := m.Import(BackupAt(clock, old.archivedCopy(t), ArchiveCopy{}), true)
		noError(t, err)
		return m.archivedCopy(t).doc.passwords["ann"]
	}
	a, b := imported("a"), imported("b")
	if ab, ba := a.merge(b).hash.Reveal(), b.merge(a).hash.Reveal(); ab != "b" || ba != "b" {
		t.Errorf("the replicas keep the hashes %q and %q, want b on both", ab, ba)
	}
}
