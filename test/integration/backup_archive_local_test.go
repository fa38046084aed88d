package integration

import (
	"crypto/rand"
	"net/http"
	"os"
	"path/filepath"
	"slices"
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

// singleReplicaWorkload writes to a bucket with N=1, so an item reaches the archive only through
// its sole owner's log.
type singleReplicaWorkload struct {
	*cluster
	test      *testing.T
	configure func(int, *config.Config)
	want      map[string][]string
}

func newSingleReplicaWorkload(t *testing.T, nodes int, configure func(int, *config.Config)) *singleReplicaWorkload {
	c := newParallelCluster(t, testcluster.Options{Nodes: nodes, Configure: configure})
	c.setArchiving(true)
	c.waitArchived(0)
	c.createBucket(&pb.Bucket{Name: "solo", N: 1})
	return &singleReplicaWorkload{c, t, configure, map[string][]string{}}
}

func (s *singleReplicaWorkload) write() {
	for range 30 {
		k := numberedName("k", len(s.want))
		s.put(0, &pb.PutRequest{Bucket: "solo", Key: key(k, ""), Value: []byte(k)})
		s.want[k] = []string{k}
	}
}

// checkRestoreAfterLoss waits for the archive, crashes all nodes and restores into a new cluster.
func (s *singleReplicaWorkload) checkRestoreAfterLoss() {
	s.waitArchived(0)
	for i := range s.Size() {
		s.Crash(i)
	}
	after := newCluster(s.test, testcluster.Options{Nodes: 1, IgnoreUnrelatedGoroutines: true, Configure: s.configure})
	after.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "solo", To: "solo"})
	after.wantContents(0, "solo", s.want)
	after.Stop(0)
}

// TestArchiveProxyUnconfiguredNode checks that peers upload on behalf of a node that has no archive
// or key configured, and that no write is lost as each node crashes in turn.
func TestArchiveProxyUnconfiguredNode(t *testing.T) {
	long.Test(t)
	s := newSingleReplicaWorkload(t, 3, newArchiveConfigurer(t))
	s.write()
	s.Configure(2, func(cfg *config.Config) { cfg.Archive, cfg.ArchiveKey = "", "" })
	for _, i := range []int{2, 2, 1, 0} {
		s.Crash(i)
		s.Start(i)
		s.WaitReady()
		s.write()
	}
	s.eventuallyWithWrites("the node reports its problem", func() bool {
		for _, n := range s.describeArchive(0).GetNodes() {
			if n.GetName() == s.Name(2) {
				return strings.Contains(n.GetProblem(), "no archive is configured") && strings.Contains(n.GetProblem(), "on its behalf")
			}
		}
		return false
	})
	s.checkRestoreAfterLoss()
}

// TestArchiveWithFullDisk fills a node's disk while it accepts writes. The node must still archive
// its acknowledged writes, or the whole cluster's latest restorable time would stop advancing.
func TestArchiveWithFullDisk(t *testing.T) {
	long.Test(t)
	const reserve = 64 << 20
	configure := newArchiveConfigurer(t)
	s := newSingleReplicaWorkload(t, 3, func(i int, cfg *config.Config) {
		configure(i, cfg)
		cfg.DiskReserve = reserve
	})
	s.SetDiskFree(2, 1<<30)
	s.Stop(2)
	s.Start(2)
	s.WaitReady()
	s.write()
	s.SetDiskFree(2, reserve-1)
	s.Eventually("the disk is full", func() bool {
		k := numberedName("k", len(s.want))
		if _, err := s.tryPut(2, &pb.PutRequest{Key: key(k, time.Now().String()), Value: []byte(k), RequestId: requestID()}); err != nil {
			t.Log(err)
		}
		st, err := s.Status(2)
		return err == nil && slices.ContainsFunc(st.GetNodes(), func(n *pb.NodeStatus) bool {
			return strings.Contains(n.GetReason(), "rejecting writes")
		})
	})
	s.checkRestoreAfterLoss()
}

// TestArchiveProxyWithS3 makes an S3 server hang or fail for the requests of one node of five.
func TestArchiveProxyWithS3(t *testing.T) {
	long.Test(t)
	server, dir := faultys3.Start(t), t.TempDir()
	keyFile, faultyCredentials := filepath.Join(dir, "key"), filepath.Join(dir, "credentials")
	must(t, os.WriteFile(keyFile, []byte(archive.Key{1}.Text()), 0o600))
	must(t, os.WriteFile(faultyCredentials,
		[]byte("[default]\naws_access_key_id = unlucky\naws_secret_access_key = dummy\n"), 0o600))
	archiveStore, err := store.Open(server.ArchiveURL, store.Options{CredentialsFile: server.Credentials})
	must(t, err)
	_, err = backup.Init(t.Context(), archiveStore, archive.Key{1}, rand.Reader)
	must(t, err)
	s := newSingleReplicaWorkload(t, 5, func(i int, cfg *config.Config) {
		cfg.Archive, cfg.ArchiveKey, cfg.ArchiveCredentials = server.ArchiveURL, keyFile, server.Credentials
		if cfg.RequestTimeout = 2 * time.Second; i == 4 {
			cfg.ArchiveCredentials = faultyCredentials
		}
	})
	for _, fault := range []faultys3.Fault{faultys3.Hang, faultys3.SlowDown} {
		server.Inject(func(r *http.Request) faultys3.Fault {
			if strings.Contains(r.Header.Get("Authorization"), "unlucky") {
				return fault
			}
			return faultys3.None
		})
		var lag time.Duration
		for round := 0; server.Counts().Faults == 0; round++ {
			if round == 20 {
				t.Fatal("the node never tried the archive itself")
			}
			s.write()
			start := time.Now()
			s.waitArchived(0)
			lag = max(lag, time.Since(start))
		}
		t.Logf("fault %d: writes were archived within %v", fault, lag)
	}
	s.write()
	s.checkRestoreAfterLoss()
	server.CloseConnections() // the leak check would report the nodes' idle connections
}
