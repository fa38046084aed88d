package integration

import (
	"crypto/rand"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
)

// TestArchiveProxyWithOtherArchive checks that a node does not upload through a peer that uses a
// different archive, even if the address and key match and no other peer is available.
func TestArchiveProxyWithOtherArchive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, other := newProxyFixture(t), memarchive.New()
		_, err := backup.Init(t.Context(), other.Store(), w.key, rand.Reader)
		must(t, err)
		var hasMoved atomic.Bool // backups can be enabled only while the nodes share an archive
		w.startWithArchiving(2, func(node string) *store.Store {
			if node == "n2" && hasMoved.Load() {
				return other.Store()
			}
			return w.storeForNode(node)
		})
		hasMoved.Store(true)
		w.cluster.Restart(t, 1)
		time.Sleep(10 * time.Second)
		w.createBuckets()
		w.setFault(linkDenied, "n1")
		w.write("plain", "k", "v")
		time.Sleep(15 * time.Second)
		a, err := w.client.DescribeArchive(t.Context())
		must(t, err)
		for _, n := range a.Nodes {
			if strings.Contains(n.Problem, "failed to upload") != (n.Name == "n1") {
				t.Errorf("node %s reports %q, but only the uploads of n1 should fail", n.Name, n.Problem)
			}
		}
		if n := countUploaders(other); n != 1 {
			t.Errorf("the other archive has objects of %d nodes, want only those of n2", n)
		}
	})
}

// countUploaders counts the nodes that have log objects or full backups in an archive.
func countUploaders(backend *memarchive.Backend) int {
	nodes := map[[16]byte]bool{}
	for _, full := range backend.Names() {
		_, name, _ := strings.Cut(full, "/")
		if n, ok := archive.ParseName(name); ok {
			nodes[n.Node] = true
		}
	}
	return len(nodes)
}

// awaitArchiveProblem waits until a node's archiving problem contains text.
func (s *singleReplicaWorkload) awaitArchiveProblem(i int, text string) {
	s.eventuallyWithWrites("the node reports "+text, func() bool {
		return slices.ContainsFunc(s.describeArchive(i).GetNodes(), func(n *pb.NodeArchive) bool {
			return n.GetName() == s.Name(i) && strings.Contains(n.GetProblem(), text)
		})
	})
}

// TestArchiveProxyAfterRestart checks which peers a node uploads through if it cannot open an
// archive itself after a restart.
func TestArchiveProxyAfterRestart(t *testing.T) {
	long.Test(t)
	restart := func(s *singleReplicaWorkload, address string) {
		s.Configure(0, func(cfg *config.Config) {
			if cfg.Archive = address; address == "" {
				cfg.ArchiveKey = ""
			}
		})
		s.Stop(0)
		s.Start(0)
		s.WaitReady()
		s.write()
	}
	t.Run("remembers its archive", func(t *testing.T) {
		useOther := newArchiveConfigurer(t)
		s := newSingleReplicaWorkload(t, 2, newArchiveConfigurer(t))
		s.Configure(1, func(cfg *config.Config) { useOther(1, cfg) })
		s.Stop(1)
		s.Start(1)
		s.WaitReady()
		s.write()
		s.waitArchived(0)
		restart(s, "")
		s.awaitArchiveProblem(0, "failed to upload")
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); { // several retries
			s.write()
			s.awaitArchiveProblem(0, "failed to upload")
		}
	})
	t.Run("follows the majority with a new address", func(t *testing.T) {
		s := newSingleReplicaWorkload(t, 3, newArchiveConfigurer(t))
		restart(s, t.TempDir()) // an unmounted volume
		s.awaitArchiveProblem(0, "on its behalf")
		s.waitArchived(0)
	})
}
