package client_test

import (
	"cmp"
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
		_, c := startArchivingCluster(t, configure, 3)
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
