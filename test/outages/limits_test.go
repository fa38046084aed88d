package outages

import (
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func limitWarnings(t *testing.T, db *client.Client) (text string) {
	for _, f := range must(doctor.RunChecks(t.Context(), db)) {
		if f.Check == "limits" {
			text += f.Message + "\n"
		}
	}
	return text
}

func wantWarnings(t *testing.T, db *client.Client, want ...string) {
	t.Helper()
	got := limitWarnings(t, db)
	if strings.Count(got, "\n") != len(want) {
		t.Errorf("got the warnings %q, want %d", got, len(want))
	}
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("the warnings %q lack %q", got, text)
		}
	}
}

func TestDoctorWarnsOfRetryMarksAndHints(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3, Configure: func(_ int, c *config.Config) {
			c.Partitions, c.RepairInterval, c.HintBytesPerTarget, c.HintBytes = 16, 20*time.Second, 16<<10, 18<<10
		}})
		db := c.Client()
		must(c.Admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "b"}}))
		c.Stop(faulty)
		var context []byte
		for i := range causal.MaxMarks / 2 {
			if i == causal.MaxMarks/2-1 {
				wantWarnings(t, db)
			}
			id := must(db.NewRequestID())
			context = must(c.KV(0).Put(t.Context(), &pb.PutRequest{
				Bucket: "b", Key: &pb.ItemKey{PartitionKey: []byte("hot")}, Context: context,
				RequestId: id[:], Attempt: pb.Attempt_ATTEMPT_RETRY,
			})).GetContext()
		}
		const marks = "bucket b has had 128 retried writes"
		wantWarnings(t, db, marks)
		for i := range 12 {
			must(c.KV(0).Put(t.Context(), &pb.PutRequest{Bucket: "b", Key: &pb.ItemKey{PartitionKey: fmt.Appendf(nil, "%800d", i)}}))
		}
		wantWarnings(t, db, marks, "KiB for hints to n3", "KiB for hints;")
		c.Start(faulty)
		for start := time.Now(); limitWarnings(t, db) != "" && time.Since(start) < patience; {
			time.Sleep(10 * time.Second)
		}
		wantWarnings(t, db)
	})
}

func TestDoctorWarnsOfSpoolAndMetadata(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		dir, keyFile := newArchive(t)
		db := testcluster.New(t, testcluster.Options{Nodes: 1, Configure: func(_ int, c *config.Config) {
			c.Partitions, c.Archive, c.ArchiveKey, c.ArchiveSpool = 16, dir, keyFile, 1<<20
		}}).Client()
		create := func(i int) {
			_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: fmt.Sprint(i), Schema: strings.Repeat("x", metadata.MaxSchemaBytes)})
			must(0, err)
		}
		create(0)
		must(0, db.SetArchiving(t.Context(), true))
		time.Sleep(30 * time.Second)
		wantWarnings(t, db)
		must(0, os.RemoveAll(dir))
		must(0, os.WriteFile(dir, nil, 0o600)) // uploads now fail
		for i := range 6 {
			noise := make([]byte, 100<<10)
			must(rand.Read(noise))
			must(db.Put(t.Context(), "0", client.NewKey(fmt.Sprint(i), ""), noise))
			time.Sleep(10 * time.Second)
		}
		wantWarnings(t, db, "await upload")
		for i := range 48 {
			create(i)
		}
		wantWarnings(t, db, "await upload", "settings of buckets")
	})
}
