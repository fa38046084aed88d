package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestEncryptionPolicyAndColdStorage uses a store that denies unencrypted uploads. Everything that the
// node's first process wrote moves to cold storage.
func TestEncryptionPolicyAndColdStorage(t *testing.T) {
	long.Test(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "dummy")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "dummy")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	var isCold sync.Map
	s3 := gofakes3.New(s3mem.New(), gofakes3.WithAutoBucket(true)).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse := func(code string) {
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code></Error>")
		}
		switch cold, _ := isCold.LoadOrStore(r.URL.Path, false); {
		case r.Method == http.MethodPut && r.Header.Get("X-Amz-Server-Side-Encryption") != "aws:kms":
			refuse("AccessDenied")
		case r.Method == http.MethodGet && cold.(bool):
			refuse("InvalidObjectState")
		default:
			s3.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	params, key := "?sse=aws:kms&region=us-east-1&endpoint="+server.URL, filepath.Join(t.TempDir(), "key")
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
	backUp := func() {
		cluster.Eventually("the latest time can be restored", func() bool {
			c := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(0)}}
			return c.run(t, "backup", "now").code == 0 && c.run(t, "set", "k", "v").code == 0 &&
				c.run(t, "restore", "default", "--at", "latest", "--to", "restored").code == 0
		})
	}
	backUp()
	cluster.Stop(0)
	for path := range isCold.Range {
		isCold.Store(path, strings.Count(path.(string), "/") > 3) // all but the marker
	}
	cluster.Start(0)
	backUp()
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.ClientAddr(0)}}
	for _, line := range []string{"history k", "get k --at 0s", "export default --at latest --key " + key + " --archive " + location} {
		if out := c.mustRun(t, strings.Fields(line+" -o json")...); !strings.Contains(out, `"value":"v"`) {
			t.Errorf("%s printed %s", line, out)
		}
	}

	if out := (cli{}).mustRun(t, "backup", "verify", location, "--key", key, "-o", "json"); !strings.Contains(out, "cold_times") ||
		!strings.Contains(out, "/base/") {
		t.Errorf("backup verify printed %s", out)
	}
	cli{}.mustRun(t, "backup", "keep", location, "--key", key, "--daily", "3")
	cli{}.mustRun(t, "backup", "prune", location, "--key", key, "--apply")
	r := cli{}.run(t, "backup", "copy", location, "s3://vault/second"+params, "--key", key)
	if r.code != cmdenv.ExitCheckFailed || !strings.Contains(fmt.Sprint(r), "cold storage") {
		t.Errorf("backup copy: %+v", r)
	}
}
