package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// archivedLogSize returns the size of a node's log objects.
func archivedLogSize(t *testing.T, dir string) (size int64) {
	files, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	noError(t, err)
	for _, file := range files {
		info, err := os.Stat(file)
		noError(t, err)
		size += info.Size()
	}
	return size
}

func TestRestoreWithAllowPartial(t *testing.T) {
	configure := withArchive(t)
	var settings config.Config
	configure(&settings)
	synctest.Test(t, func(t *testing.T) {
		cluster, c := startArchivingCluster(t, configure, 3)
		for i := range 60 {
			_, err := c.Set(t.Context(), "default", client.NewKey(fmt.Sprint(i), ""), []byte("v"))
			noError(t, err)
		}
		time.Sleep(10 * time.Second)
		logs, err := filepath.Glob(filepath.Join(settings.Archive, "*", "log", "*"))
		noError(t, err)
		busiest := slices.MaxFunc(logs, func(a, b string) int {
			return cmp.Compare(archivedLogSize(t, a), archivedLogSize(t, b))
		})
		noError(t, os.RemoveAll(busiest))
		lost := filepath.Base(busiest)

		request := client.RestoreRequest{Bucket: "default", To: "copy", Apply: true}
		if _, err := c.RestoreBucket(t.Context(), request); !errors.Is(err, client.ErrArchive) ||
			!strings.Contains(err.Error(), lost) {
			t.Fatalf("without AllowPartial: %v", err)
		}

		request.AllowPartial = true
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.RestoreBucketResponse); ok {
				r.AllowPartial = false // as an older node responds
			}
			return nil
		})
		if _, err := c.RestoreBucket(t.Context(), request); !errors.Is(err, client.ErrUnsupported) {
			t.Fatalf("through an older node: %v", err)
		}
		if buckets, err := c.ListBuckets(t.Context()); err != nil || len(buckets) != 1 {
			t.Fatalf("the rejected restore has started: %v, %v", buckets, err)
		}
		cluster.InterceptReplies(nil)

		plan, err := c.RestoreBucket(t.Context(), request)
		if noError(t, err); !strings.Contains(fmt.Sprint(plan.Missing), lost) {
			t.Errorf("missing: %v", plan.Missing)
		}
		time.Sleep(20 * time.Second)
		found := 0
		for page, err := range c.Scan(t.Context(), "copy", client.ScanOptions{}) {
			noError(t, err)
			found += len(page.Items)
		}
		if found == 0 || found > 60 {
			t.Errorf("%d of 61 items were restored", found)
		}
	})
}
