package cli

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func TestStorageClassFollowsSizeAndRetention(t *testing.T) {
	long.Test(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "dummy")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "dummy")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	const valueSize = 400_000
	var classes sync.Map // of the large full backups, by path
	s3 := gofakes3.New(s3mem.New(), gofakes3.WithAutoBucket(true)).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if class := r.Header.Get("X-Amz-Storage-Class"); r.ContentLength > valueSize && strings.Contains(r.URL.Path, "/base/") {
			classes.Store(r.URL.Path, class)
		} else if class != "" && (r.ContentLength < valueSize || !strings.Contains(r.URL.Path, "+")) {
			t.Errorf("%s has %d bytes and the class %s, but is small or short-lived", r.URL.Path, r.ContentLength, class)
		}
		s3.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	params, key := "?storage-class=GLACIER_IR&region=us-east-1&endpoint="+server.URL, filepath.Join(t.TempDir(), "key")
	location := "s3://vault/first" + params
	cli{}.mustRun(t, "backup", "init", location, "--key", key)
	cluster := testcluster.New(t,
		testcluster.Options{Nodes: 1, IgnoreUnrelatedGoroutines: true, Configure: func(_ int, c *config.Config) {
			c.Archive, c.ArchiveKey, c.ArchiveInterval = location, key, 200*time.Millisecond
		}})
	cluster.Eventually("backups are enabled", func() bool {
		_, err := cluster.Admin(0).SetArchiving(t.Context(), &pb.SetArchivingRequest{On: true})
		return err == nil
	})
	value := make([]byte, valueSize)
	_, _ = rand.Read(value) // never fails
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(0)}}
	c.stdin = string(value)
	c.mustRun(t, "set", "k", "-")

	var folder string
	wantClass := func(want string, args ...string) {
		t.Helper()
		classes.Clear()
		cluster.Eventually(args[1]+" uploads the value", func() (found bool) {
			code := c.run(t, args...).code
			classes.Range(func(any, any) bool { found = true; return false })
			return found && code == 0
		})
		for path, class := range classes.Range {
			if folder = strings.Split(path.(string), "/")[3]; class != want {
				t.Errorf("%s has the class %q, want %q", path, class, want)
			}
		}
	}
	wantClass("GLACIER_IR", "backup", "now")
	wantClass("GLACIER_IR", "backup", "copy", location, "s3://vault/second"+params, "--key", key)

	// This is the note that prune leaves with the default retention period.
	text, readErr := os.ReadFile(key)
	archiveKey, keyErr := archive.ParseKey(text)
	s, openErr := store.Open(location, store.Options{})
	if err := errors.Join(readErr, keyErr, openErr); err != nil {
		t.Fatal(err)
	}
	defer s.CloseIdle()
	week := archive.Spans{{From: archive.BoundaryBefore(time.Now().AddDate(0, 0, -7)), End: causal.MaxHLC}}
	if err := history.WriteNote(t.Context(), s.Sub(folder), archiveKey, rand.Reader,
		archive.CoveragePrefix+"0123456789abcdef", archive.AppendCoverage(nil, week)); err != nil {
		t.Fatal(err)
	}
	wantClass("", "backup", "now")
}
