package repair

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/fake/metadatatest"
)

// stoppedClock makes every round fail as soon as it starts.
type stoppedClock struct{ antientropy.RoundCluster }

func (stoppedClock) ReadClock(context.Context) (causal.HLC, error) { return 0, errors.New("started") }

// The caller relies on the log from the closed timestamp on, so that must follow the end of the log's last gap.
func TestPartialRoundWaitsUntilItCanCloseALaterSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Rounds{opts: &Options{
			Clock: causal.NewClock(time.Now, time.Second, 0), Interval: time.Hour, Budget: budget.New(budget.Settings{Now: time.Now}),
		}}
		r.leader = antientropy.NewRoundLeader(antientropy.RoundOptions{Cluster: stoppedClock{}})
		after := causal.NewHLC(time.Now().UnixMilli(), 0)
		for _, tc := range []struct {
			wait        time.Duration
			wantStarted bool
		}{{r.maxWriteDuration(), false}, {2 * time.Second, true}} {
			time.Sleep(tc.wait)
			if got := r.RunPartialRound(t.Context(), antientropy.RoundAssignment{}, nil, after); (got.Failure != "") != tc.wantStarted {
				t.Errorf("after another %v: got %+v; want a round: %t", tc.wait, got, tc.wantStarted)
			}
		}
	})
}

// peersWithoutHints report no hints for one partition.
type peersWithoutHints struct{ Peers }

func (peersWithoutHints) CallBackground(context.Context, ring.NodeID, *peerpb.PeerRequest, time.Duration) (*peerpb.PeerReply, error) {
	return &peerpb.PeerReply{
		Body: &peerpb.PeerReply_Attest{Attest: &peerpb.AttestReply{Process: 7, Floors: []uint64{0}}},
	}, nil
}

// A former coordinator may hold hints for a silent node, which it does not report in a partial round. If later rounds
// left it out, they would let the owners purge the tombstones that those hints need.
func TestPartialRoundExcusesNoNodeFromLaterRounds(t *testing.T) {
	_, _, epoch, members := rebalanceEpochs(t)
	part, former := antientropy.GroupPartition{Group: 3}, members[0].ID
	for _, silent := range [][][]byte{nil, {members[6].ID[:]}} {
		o := &Options{Peers: peersWithoutHints{}}
		r := &Rounds{opts: o, sessions: &Sessions{peer: sessionPeer{o}}}
		if _, err := (roundPeer{r, silent}).CloseTimestamp(t.Context(), former, epoch.Number, 2, 1, []antientropy.GroupPartition{part}); err != nil {
			t.Fatal(err)
		}
		participants := r.noHintConfirmations.roundParticipants(epoch, part, []ring.NodeID{former})
		if got := slices.Contains(participants, former); got != (len(silent) > 0) {
			t.Errorf("after a round with %d silent nodes, the former coordinator takes part in the next: %t", len(silent), got)
		}
	}
}

// A hint for a live owner may be the only live copy of an acknowledged write.
func TestPartialRoundDisregardsOnlyHintsForSilentNodes(t *testing.T) {
	store, err := storage.Open(storage.Options{Dir: "data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	manager, err := metadata.New(metadata.Options{
		ID: ring.NodeID{1}, Cluster: "test", Store: store, Rand: rand.NewChaCha8([32]byte{}),
		Clock: metadatatest.Clock{}, Peers: metadatatest.OfflinePeers{},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	clock := causal.NewClock(time.Now, time.Second, 0)
	clock.RaiseBound(causal.MaxHLC)
	store.UseClock(clock)
	target, other := ring.NodeID{2}, ring.NodeID{3}
	put := storage.PutRequest{Key: storage.Key{Bucket: 7, Partition: []byte("k")}, FallbackFor: []storage.NodeID{target}}
	put.Write.RequestID = causal.RequestID{15: 1}.WithMillis(time.Now().UnixMilli())
	if _, _, err := store.Put(t.Context(), put); err != nil {
		t.Fatal(err)
	}
	r, part := &Rounds{opts: &Options{Store: store, Metadata: manager}}, antientropy.GroupPartition{Group: 3}
	for silent, want := range map[ring.NodeID]bool{target: false, other: true} {
		hinted, err := r.partitionsWithHints(t.Context(), causal.MaxHLC, map[antientropy.GroupPartition]int{part: 0}, [][]byte{silent[:]})
		if err != nil || hinted[part] != want {
			t.Errorf("with %v silent, the hint for %v counts: %t, %v; want %t", silent, target, hinted[part], err, want)
		}
	}
}
