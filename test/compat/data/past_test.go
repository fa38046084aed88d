package data

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/check/past"
)

// comparePastReads checks that reading the archive in dir directly gives the items of the restored buckets.
func comparePastReads(t *testing.T, cl *client.Client, dir string, buckets []string, items []item) {
	text, err := os.ReadFile(filepath.Join(dir, keyFile))
	must(t, err)
	restore := past.Restore{Client: cl}
	restore.Key, err = archive.ParseKey(text)
	must(t, err)
	restore.Archive, err = store.Open(filepath.Join(dir, archiveDir), store.Options{})
	must(t, err)
	total := 0
	for _, name := range buckets {
		restore.Request = client.RestoreRequest{Bucket: name, To: name}
		restore.OtherKeys = nil
		for _, i := range items {
			if i.Bucket == name {
				restore.OtherKeys = append(restore.OtherKeys, i.key())
			}
		}
		numItems, err := restore.Compare(t.Context())
		if err != nil {
			t.Errorf("bucket %s: %v", name, err)
		}
		total += numItems
	}
	if total < len(buckets) {
		t.Errorf("only %d items were compared", total)
	}
}
