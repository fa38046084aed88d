package sim

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

const (
	numShareNodes   = 4
	shareValueBytes = 16 << 10
)

// shareScenario restores the bucket "source" to "copy" on four nodes. Most scenarios use one replica,
// so that anti-entropy cannot hide a lost item.
type shareScenario struct {
	*scriptedCluster
	peerTap  *switchableTap
	db       *client.Client
	want     map[string][]byte
	numItems int       // in the full backup
	at       time.Time // the restore time
}

func withShareScenario(t *testing.T, name string, replicas, numItems int, test func(*shareScenario)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			s := &shareScenario{peerTap: new(switchableTap), want: map[string][]byte{}, numItems: numItems}
			s.scriptedCluster = newScriptedClusterOfSize(t, numShareNodes, 0, s.peerTap.dispatch, func(*cluster) {})
			s.db = client.Through(s.c.members[0].conn)
			_, _, err := s.db.CreateBucket(t.Context(), client.Bucket{Name: "source", N: replicas})
			s.must(err)
			s.fillArchive()
			test(s)
		})
	})
}

// fillArchive writes a full backup, and a log that overwrites and deletes some of its items.
func (s *shareScenario) fillArchive() {
	random := rand.NewChaCha8([32]byte{})
	set := func(i, size int) {
		value := make([]byte, size)
		_, _ = random.Read(value)
		_, err := s.db.Set(s.Context(), "source", client.NewKey(fmt.Sprint(i), ""), value)
		s.must(err)
		s.want[fmt.Sprint(i)] = value
	}
	for i := range s.numItems {
		set(i, shareValueBytes)
	}
	time.Sleep(3 * time.Second)
	s.must((&run{plan: s.plan, c: s.c}).enableArchive())
	time.Sleep(time.Minute)
	for i := range 8 {
		set(i, 10)
		_, err := s.db.Delete(s.Context(), "source", client.NewKey(fmt.Sprint(8+i), ""))
		s.must(err)
		delete(s.want, fmt.Sprint(8+i))
	}
	s.at = time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(10 * time.Second)
}

func (s *shareScenario) startRestore(allowPartial bool) {
	_, err := s.db.RestoreBucket(s.Context(),
		client.RestoreRequest{Bucket: "source", To: "copy", At: s.at, Apply: true, AllowPartial: allowPartial})
	s.must(err)
	for _, m := range s.c.members {
		m.archiveConn.bytesRequested.Store(0)
	}
}

// startAndBlock starts the restore, and returns once the other transfers are done, but the items from one
// node to another are still being dropped.
func (s *shareScenario) startAndBlock(from, to hostID) {
	var dropped atomic.Bool
	s.peerTap.set(func(m message) tapAction {
		if m.from == from && m.to == to && len(m.request.GetRestoreItems().GetKeys()) > 0 {
			dropped.Store(true)
			return resetConn
		}
		return deliver
	})
	s.startRestore(false)
	time.Sleep(5 * time.Second)
	if !dropped.Load() || !s.copyBucket().Restoring {
		s.Fatal("the restore is not waiting for a dropped batch")
	}
}

func (s *shareScenario) unblock() { s.peerTap.set(func(message) tapAction { return deliver }) }

func (s *shareScenario) copyBucket() client.Bucket {
	all, err := s.db.ListBuckets(s.Context())
	s.must(err)
	return all[slices.IndexFunc(all, func(b client.Bucket) bool { return b.Name == "copy" })]
}

func (s *shareScenario) awaitOpen() {
	s.await("the bucket opens", 3*time.Minute, func() error {
		if s.copyBucket().Restoring {
			return errors.New("it is still being restored")
		}
		return nil
	})
}

// check compares the restored bucket with the source, and limits how often the nodes together have read
// the full backup.
func (s *shareScenario) check(maxReads float64) {
	s.awaitOpen()
	var reads float64
	for _, m := range s.c.members {
		reads += float64(m.archiveConn.bytesRequested.Load()) / float64(s.numItems*shareValueBytes)
	}
	s.Logf("the nodes read the backup %.2f times", reads)
	if reads > maxReads {
		s.Errorf("want at most %.2f reads", maxReads)
	}
	time.Sleep(3 * time.Second) // all nodes learn that the bucket is open
	found := 0
	for page, err := range s.db.Scan(s.Context(), "copy", client.ScanOptions{}) {
		s.must(err)
		for _, item := range page.Items {
			found++
			if len(item.Versions) != 1 || !bytes.Equal(item.Versions[0].Value, s.want[string(item.Key.Partition)]) {
				s.Errorf("item %s differs from the source", item.Key.Partition)
			}
		}
	}
	if found != len(s.want) {
		s.Errorf("restored %d items, want %d", found, len(s.want))
	}
}

func TestRestoreReadsBackupOnce(t *testing.T) {
	long.Test(t)
	for _, numItems := range []int{80, 800} {
		withShareScenario(t, fmt.Sprint(numItems), 3, numItems, func(s *shareScenario) {
			for _, peer := range nodesExcept(numShareNodes, []int{3}) {
				s.c.setLinkState(link{3, hostID(peer)}, memnet.LinkState{Delay: 75 * time.Millisecond})
				s.c.setLinkState(link{hostID(peer), 3}, memnet.LinkState{Delay: 75 * time.Millisecond})
			}
			s.startRestore(false)
			s.check(1.2)
		})
	}
}

func TestRestoreShares(t *testing.T) {
	long.Test(t)
	withShareScenario(t, "LostBatch", 1, 200, func(s *shareScenario) {
		s.startAndBlock(1, 2)
		s.check(1.6)
	})
	withShareScenario(t, "ReaderStaysDown", 3, 200, func(s *shareScenario) {
		s.c.crash(1, 0)
		s.startRestore(false)
		s.check(2)
	})
	withShareScenario(t, "OwnerStaysDown", 3, 200, func(s *shareScenario) {
		s.startAndBlock(1, 2)
		s.c.crash(2, 0)
		s.check(1.3)
		// The owner returns without a share. Its incomplete replica must not hide or delete items.
		s.must(s.c.start(2))
		time.Sleep(time.Minute)
		s.db = client.Through(s.c.members[2].conn)
		s.check(2.4)
	})
	// A node needs temporary space for all that it reads, and its weight reflects the size of its disk.
	withShareScenario(t, "UnequalWeights", 1, 200, func(s *shareScenario) {
		operator := newOperator(newInjector(s.c, s.plan, s.c.trace, s.itemPlacement))
		s.must(operator.startRebalance(s.Context(),
			&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(3), Weight: 13}))
		_, err := operator.awaitStable(s.Context())
		s.must(err)
		s.startRestore(false)
		s.check(1.3)
		if read := s.c.members[3].archiveConn.bytesRequested.Load(); read < 100*shareValueBytes {
			s.Errorf("the node that owns most items read only %d bytes, and left the rest to the small nodes", read)
		}
	})
	for name, node := range map[string]int{"ReaderRestarts": 1, "OwnerRestarts": 2} {
		withShareScenario(t, name, 1, 200, func(s *shareScenario) {
			s.startAndBlock(1, 2)
			s.c.crash(node, 0)
			s.unblock()
			s.must(s.c.start(node))
			s.check(2.4)
			if read := s.c.members[node].archiveConn.bytesRequested.Load(); read >= 200*shareValueBytes {
				s.Errorf("the restarted node read the whole backup: %d bytes", read)
			}
		})
	}
	withShareScenario(t, "FullDisk", 1, 200, func(s *shareScenario) {
		s.startAndBlock(1, 2)
		reserve := int64(s.store(2).SpaceStats().ReserveBytes)
		s.c.members[2].disk.space.LeaveFree(reserve * 5 / 4)
		time.Sleep(10 * time.Second)
		s.unblock()
		time.Sleep(20 * time.Second)
		if !s.copyBucket().Restoring {
			s.Fatal("the restore finished without spare space")
		}
		s.c.members[2].disk.space.SetFiller(0)
		s.check(2)
	})
	withShareScenario(t, "NewEpoch", 1, 200, func(s *shareScenario) {
		s.startAndBlock(1, 2)
		operator := newOperator(newInjector(s.c, s.plan, s.c.trace, s.itemPlacement))
		s.must(operator.startRebalance(s.Context(),
			&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(3), Weight: 3}))
		time.Sleep(2 * time.Second)
		s.unblock()
		s.check(2.4)
	})
	withShareScenario(t, "DamagedShare", 1, 200, func(s *shareScenario) {
		for _, path := range s.c.archive.Names() {
			_, name, _ := strings.Cut(path, "/")
			if n, ok := archive.ParseName(name); ok && n.Kind == archive.KindFullBackup && n.Node == s.c.members[1].id {
				s.c.archive.MutateObject(path, func(b []byte) []byte {
					if len(b) > shareValueBytes {
						b[len(b)-1]++
					}
					return b
				})
			}
		}
		s.startRestore(false)
		time.Sleep(20 * time.Second)
		if !s.copyBucket().Restoring {
			s.Fatal("the bucket opened although a share is damaged")
		}
		s.startRestore(true)
		s.awaitOpen()
		if len(s.copyBucket().RestoreMissing) == 0 {
			s.Error("the restore does not report the damage")
		}
	})
}
