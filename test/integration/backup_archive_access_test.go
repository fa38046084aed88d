package integration

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// A restore plan must warn if it may bring back a revoked permission, for example because the
// revocation was never archived.
func TestRestoreWarnsOfMissingRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &archiveProxyFixture{
			T: t, key: archive.Key{1}, keyFile: filepath.Join(t.TempDir(), "key"), archiveBackend: memarchive.New(),
		}
		must(t, os.WriteFile(w.keyFile, []byte(w.key.Text()), 0o600))
		_, err := backup.Init(t.Context(), w.archiveBackend.Store(), w.key, rand.Reader)
		must(t, err)
		cluster, c := w.startCluster("test", 1, func(string) *store.Store { return w.archiveBackend.Store() })
		must(t, c.SetArchiving(t.Context(), true))
		time.Sleep(90 * time.Second) // for the first full backup
		n := cluster.Nodes[0].Real()
		expect := func(atMs int64, users []string, warning string) {
			t.Helper()
			time.Sleep(10 * time.Second)
			p, err := hooks(n).PlanClusterRestore(t.Context(), atMs)
			must(t, err)
			got := strings.Join(p.Warnings, "; ")
			if !slices.Equal(p.Users.PrincipalNames(), users) ||
				!strings.Contains(got, warning) || warning == "" && got != "" {
				t.Errorf("the plan has the users %v and the warnings %q, want %v and %q",
					p.Users.PrincipalNames(), got, users, warning)
			}
		}
		denyCopies := func(operation, name string) error {
			if operation == "create" && strings.Contains(name, archive.AccessPrefix) {
				return errors.New("access denied")
			}
			return nil
		}
		grant, fired := &pb.Grant{To: "fired", Right: pb.Right_RIGHT_ADMIN}, []string{"fired"}
		for _, revoke := range []bool{false, true} {
			before, after := []string(nil), fired
			if revoke {
				before, after = after, before
			}
			w.archiveBackend.SetFailureHook(denyCopies)
			must(t, hooks(n).ChangeLocalGrant(grant, revoke))
			expect(0, before, "never archived")
			w.archiveBackend.SetFailureHook(nil)
			expect(0, after, "")
		}

		// Plan a restore to a time before a revocation, then corrupt the archived copy of the
		// grants that records the revocation.
		must(t, hooks(n).ChangeLocalGrant(grant, false))
		expect(0, fired, "")
		at := time.Now().UnixMilli()
		must(t, hooks(n).ChangeLocalGrant(&pb.Grant{To: "other", Right: pb.Right_RIGHT_VIEW}, false))
		expect(at, fired, "")
		must(t, hooks(n).ChangeLocalGrant(grant, true))
		expect(at, fired, "valid again for: fired")
		copies := slices.DeleteFunc(w.archiveBackend.Names(), func(name string) bool { return !strings.Contains(name, archive.AccessPrefix) })
		w.archiveBackend.MutateObject(slices.Max(copies), func(b []byte) []byte { return b[:len(b)/2] })
		expect(at, fired, "cannot be checked")
	})
}

// No object may reveal users, grants or password hashes to a reader who lacks the archive key.
func TestArchivedUsersAreEncrypted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &archiveProxyFixture{
			T: t, key: archive.Key{1}, keyFile: filepath.Join(t.TempDir(), "key"), archiveBackend: memarchive.New(),
		}
		must(t, os.WriteFile(w.keyFile, []byte(w.key.Text()), 0o600))
		_, err := backup.Init(t.Context(), w.archiveBackend.Store(), w.key, rand.Reader)
		must(t, err)
		cluster, c := w.startCluster("test", 1, func(string) *store.Store { return w.archiveBackend.Store() })
		n := cluster.Nodes[0].Real()
		const user, hash = "confidential-user", "c2VjcmV0IHBhc3N3b3JkIGhhc2g"
		must(t, hooks(n).ChangeLocalGrant(&pb.Grant{To: user, Right: pb.Right_RIGHT_ADMIN}, false))
		users, err := hooks(n).SetLocalPassword(user, hash)
		must(t, err)
		must(t, c.SetArchiving(t.Context(), true))
		time.Sleep(90 * time.Second) // virtual time, for the first full backup

		p, err := hooks(n).PlanClusterRestore(t.Context(), 0)
		must(t, err)
		if !slices.Equal(p.Users.PrincipalNames(), []string{user}) || len(p.Warnings) > 0 {
			t.Errorf("the plan has the users %v and the warnings %q, want only %s",
				p.Users.PrincipalNames(), p.Warnings, user)
		}
		// A plaintext fingerprint would let a reader confirm a guess of the users and grants.
		fingerprint := fmt.Sprintf("%016x", users.Fingerprint())
		for _, name := range w.archiveBackend.Names() {
			w.archiveBackend.MutateObject(name, func(raw []byte) []byte {
				for _, secret := range []string{user, hash, fingerprint} {
					if strings.Contains(name+string(raw), secret) {
						t.Errorf("%s reveals %q", name, secret)
					}
				}
				return raw
			})
		}
	})
}
