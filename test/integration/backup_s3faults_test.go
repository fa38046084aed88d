package integration

import (
	"context"
	"crypto/rand"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/faultys3"
	"github.com/starling-db/starling/test/long"
)

// newFaultyArchive creates an archive in S3 behind a fault-injecting proxy.
func newFaultyArchive(t testing.TB) (*faultys3.Server, func(int, *config.Config)) {
	t.Helper()
	server, keyFile := faultys3.Start(t), filepath.Join(t.TempDir(), "key")
	key, err := archive.NewKey(rand.Reader)
	must(t, err)
	must(t, os.WriteFile(keyFile, []byte(key.Text()), 0o600))
	archiveStore, err := store.Open(server.ArchiveURL, store.Options{CredentialsFile: server.Credentials})
	must(t, err)
	_, err = backup.Init(t.Context(), archiveStore, key, rand.Reader)
	must(t, err)
	return server, func(_ int, c *config.Config) {
		c.Archive, c.ArchiveKey, c.ArchiveCredentials = server.ArchiveURL, keyFile, server.Credentials
		c.ArchiveInterval, c.RequestTimeout = 200*time.Millisecond, 2*time.Second
	}
}

// restoreWithoutRestart restores "carts" into "restored", and fails if any step has to be repeated.
func (c *cluster) restoreWithoutRestart() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout) // the deadline limits the retries of S3 requests
	defer cancel()
	_, err := c.Admin(0).RestoreBucket(ctx, &pb.RestoreBucketRequest{Bucket: "carts", To: "restored", Apply: true})
	must(c.t, err)
	c.EventuallyWithin(10*testcluster.DefaultTimeout, "the bucket is restored", func() bool {
		for _, r := range c.describeArchive(0).GetRestores() {
			if r.GetProblem() != "" {
				c.t.Fatalf("the restore failed: %s", r.GetProblem())
			}
		}
		b := c.lookUpBucket(0, "restored")
		return b != nil && !b.GetRestoring()
	})
}

func TestRestoreWithS3Faults(t *testing.T) {
	server, configure := newFaultyArchive(t)
	server.Inject(faultys3.OneIn(3, 1))
	c := newParallelCluster(t, testcluster.Options{Nodes: 1, Configure: configure})
	c.setArchiving(true)
	c.createBucket(&pb.Bucket{Name: "carts", N: 1})
	want := map[string][]string{}
	for i := range 50 {
		k := numberedName("k", i)
		want[k] = []string{rand.Text() + strings.Repeat(k, 100)}
		c.put(0, &pb.PutRequest{Bucket: "carts", Key: key(k, ""), Value: []byte(want[k][0])})
	}
	c.waitArchived(0)
	server.Inject(faultys3.OneIn(2, 2))
	c.restoreWithoutRestart()
	c.wantContents(0, "restored", want)
	if counts := server.Counts(); counts.Faults < 3 {
		t.Errorf("too few faults during the restore: %+v", counts)
	}
}

// TestS3OutageIsReported checks that a node reports an S3 outage promptly, without waiting for a
// log upload to use up the store's full retry budget.
func TestS3OutageIsReported(t *testing.T) {
	long.Test(t)
	server, configure := newFaultyArchive(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 1, Configure: configure})
	c.setArchiving(true)
	c.waitArchived(0)
	server.Inject(func(*http.Request) faultys3.Fault { return faultys3.SlowDown })
	defer server.Inject(nil)
	c.put(0, &pb.PutRequest{Key: key("k", ""), Value: []byte("v")})
	c.EventuallyWithin(25*time.Second, "the node reports the outage", func() bool {
		return strings.Contains(c.describeArchive(0).GetNodes()[0].GetProblem(), "SlowDown")
	})
}

// BenchmarkRestoreWithS3Faults compares restores from S3 without faults and with one in ten requests
// failed or cut off. The two alternate in the order ABBA, each in a new cluster.
func BenchmarkRestoreWithS3Faults(b *testing.B) {
	server, configure := newFaultyArchive(b)
	options := archiveAndStop(b, withLongRequestTimeout(configure))
	var took [2]time.Duration // without and with faults
	var total faultys3.Counts
	for run := range 4 * b.N {
		c, faulty := &cluster{testcluster.New(b, options), b}, (run+1)/2%2
		if server.Inject(nil); faulty == 1 {
			server.Inject(faultys3.OneIn(10, uint64(run)))
		}
		start := time.Now()
		c.restoreWithoutRestart()
		elapsed, counts := time.Since(start), server.Counts()
		b.Logf("%v, %+v", elapsed.Round(time.Millisecond), counts)
		if took[faulty] += elapsed; faulty == 1 {
			total.Requests, total.Faults = total.Requests+counts.Requests, total.Faults+counts.Faults
		}
		for i := range c.Size() {
			c.Stop(i)
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(took[0].Seconds()/float64(2*b.N), "s/baseline")
	b.ReportMetric(took[1].Seconds()/float64(2*b.N), "s/faulty")
	b.ReportMetric(took[1].Seconds()/took[0].Seconds(), "ratio")
	b.ReportMetric(100*float64(total.Faults)/float64(total.Requests), "%faults")
}
