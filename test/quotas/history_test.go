package quotas

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// archiveRequests read the archive, so the storage engine cannot count their work.
var archiveRequests = map[string]step{
	"KV.History":         func(f *fixture) { must(f.admin.GetAt(f.t.Context(), f.bucket, key("k"), f.since)) },
	"GET /history/{key}": call("GET", "/history/k", ""),
}

// newArchivedFixture archives the item k, and a log of the given size.
func newArchivedFixture(t *testing.T, logBytes int) *fixture {
	f := newFixture(t)
	must(0, f.admin.SetArchiving(t.Context(), true))
	time.Sleep(2 * time.Minute)
	f.bucket = "b"
	create(t, f.admin, client.Bucket{Name: f.bucket, N: 1})
	must(f.admin.Set(t.Context(), f.bucket, key("k"), []byte("secret")))
	for i := range 10 {
		noise := make([]byte, logBytes/10)
		must(rand.Read(noise))
		must(f.admin.Set(t.Context(), f.bucket, key(i), noise))
		time.Sleep(time.Second)
	}
	f.since = time.Now()
	time.Sleep(measured)
	return f
}

func TestArchiveReadsAreCharged(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const logBytes = 2 << 20
		f := newArchivedFixture(t, logBytes)
		for name, run := range archiveRequests {
			f.name = name
			before := f.scrape()
			run(f)
			time.Sleep(time.Second)
			increase := func(name, label string) float64 { return f.scrape().get(name, label) - before.get(name, label) }
			wantNear(t, name+": the rate quota", increase("user_quota_charged_total", "bytes"), logBytes)
			wantNear(t, name+": top", increase("user_request_bytes_total", "admin"), logBytes)
			if increase("user_quota_charged_total", "requests") == 0 {
				t.Errorf("%s: the rate quota was charged no request", name)
			}
		}

		manage := []client.Grant{{To: "app", Right: client.PermissionManage, Bucket: "b"}}
		must(0, f.admin.GrantRights(t.Context(), manage))
		app := f.Client(client.WithTLS(f.tlsFor("app")))
		f.limitApp(client.UserQuotaChange{BytesPerSecond: logBytes / 40})
		start, reported := time.Now(), map[int64]bool{}
		must(app.GetAt(t.Context(), "b", key("k"), f.since,
			client.ArchiveProgress(func(bytes int64) { reported[bytes] = true })))
		if took := time.Since(start); took < 20*time.Second {
			t.Errorf("reading 40 seconds' worth of the quota took %v", took)
		}
		if len(reported) < 3 {
			t.Errorf("the progress had only the values %v", reported)
		}

		// The read can fail before the revocation has returned.
		revoked := make(chan error, 1)
		time.AfterFunc(measured, func() { revoked <- f.admin.RevokeRights(t.Context(), manage) })
		if _, err := app.GetAt(t.Context(), "b", key("k"), f.since); !errors.Is(err, client.ErrPermission) {
			t.Errorf("a read whose permission was revoked meanwhile returned %v", err)
		}
		wantOK(t, "the revocation", <-revoked)
	})
}

func TestPermissionsForThePast(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := newArchivedFixture(t, 0), t.Context()
		grant := func(user string, p client.Permission, bucket string) {
			must(0, f.admin.GrantRights(ctx, []client.Grant{{To: user, Right: p, Bucket: bucket}}))
		}
		want := func(user string, want error) {
			t.Helper()
			if _, err := f.Client(client.WithTLS(f.tlsFor(user))).GetAt(ctx, "b", key("k"), f.since); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", user, err, want)
			}
		}
		want("app", client.ErrPermission)
		grant("old", client.PermissionManage, "b")
		want("old", client.ErrPermission)
		grant("old", client.PermissionRead, "b")
		want("old", nil)

		must(0, f.admin.DropBucket(ctx, "b"))
		create(t, f.admin, client.Bucket{Name: "b", N: 1})
		must(f.admin.Set(ctx, "b", key("k"), []byte("mine")))
		grant("new", client.PermissionManage, "b")
		grant("new", client.PermissionRead, "b")
		grant("app", client.PermissionManage, "b*")
		want("new", client.ErrPermission)
		want("old", nil)
		want("app", client.ErrPermission)
		want("admin", nil)
		for user, want := range map[string]string{"new": "gap denied mine", "app": "gap denied mine", "old": "gap secret denied"} {
			var got []string
			for e, err := range f.Client(client.WithTLS(f.tlsFor(user))).History(ctx, "b", key("k"), client.HistoryOptions{}) {
				if must(e, err).Notice != nil {
					got = append(got, e.Notice.Kind)
				} else if e.Entry != nil && e.Entry.Found() {
					got = append(got, string(must(e.Entry.Value())))
				}
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s saw %v, want %s", user, got, want)
			}
		}
	})
}

func TestPastOfAnotherCluster(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		ctx := t.Context()
		var shared config.Config
		useArchive(t, &shared)
		configure := func(c *config.Config) { c.Archive, c.ArchiveKey = shared.Archive, shared.ArchiveKey }
		first := startSecureClusterWith(t, testcluster.Options{Nodes: 1}, configure)
		must(0, first.admin.SetArchiving(ctx, true))
		time.Sleep(2 * time.Minute)
		create(t, first.admin, client.Bucket{Name: "b", N: 1})
		must(first.admin.Set(ctx, "b", key("k"), []byte("secret")))
		at := time.Now().Add(time.Second)
		time.Sleep(time.Minute)

		second := startSecureClusterWith(t, testcluster.Options{Nodes: 1}, configure)
		create(t, second.admin, client.Bucket{Name: "b", N: 1})
		must(0, second.admin.GrantRights(ctx, []client.Grant{{To: "app", Right: client.PermissionManage, Bucket: "*"}}))
		_, err := second.Client(client.WithTLS(second.tlsFor("app"))).GetAt(ctx, "b", key("k"), at)
		if !errors.Is(err, client.ErrPermission) || !strings.Contains(err.Error(), "admin") {
			t.Errorf("a user without the admin permission got %v", err)
		}
		if n := must(second.admin.GetAt(ctx, "b", key("k"), at)).Notices; len(n) == 0 || !strings.Contains(n[0].Message, "another cluster") {
			t.Errorf("the notices %v do not name the source", n)
		}
	})
}
