package sim

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// leafRace is a quorum read of an uncached item whose first owner coordinates the read and loads the
// state. In the build with planted bugs, that owner pauses for leafRacePause before and after the load.
type leafRace struct {
	*scriptedCluster
	tap    *switchableTap
	key    storage.Key
	owners []int
	// newer is a state with two versions, of which the owners initially have one.
	newer   causal.State
	isQuery bool // the read is a query instead of a get
}

const leafRacePause = 100 * time.Microsecond

func newLeafRace(t *testing.T, isQuery bool) *leafRace {
	w := new(switchableTap)
	r := &leafRace{scriptedCluster: newScriptedCluster(t, 0, w.dispatch, func(*cluster) {}), tap: w, isQuery: isQuery}
	w.set(rejectWrites(new(batchCounts), -1))
	r.key = r.scriptedCluster.key("leaf-race")
	r.owners = r.scriptedCluster.owners(r.key)
	var state causal.State
	for version := range 2 {
		if version > 0 {
			r.merge(state, r.owners...)
		}
		h := causal.NewHLC(time.Now().UnixMilli(), uint16(version))
		write := causal.Write{Value: bytes.Repeat([]byte("v"), 1<<10), RequestID: causal.RequestID{15: byte(1 + version)}}
		state, _ = causal.Mint(causal.Siblings, state, causal.Actor(1+version), h, write)
	}
	r.newer = state
	return r
}

func (r *leafRace) merge(state causal.State, nodes ...int) {
	for _, i := range nodes {
		m := storage.MergeRequest{Key: r.key, Policy: causal.Siblings, State: state, Group: 3}
		if err := r.store(i).Merge(r.Context(), []storage.MergeRequest{m})[0]; err != nil {
			r.Error(err)
		}
	}
}

// readWhileNewerArrives returns the number of versions that the read finds if the first owner receives the
// newer state at the given time after the read's start.
func (r *leafRace) readWhileNewerArrives(after time.Duration) int {
	var arrival sync.WaitGroup
	var once sync.Once
	defer arrival.Wait()
	r.tap.set(func(m message) tapAction {
		if m.request.GetRead() != nil || m.request.GetRange() != nil {
			once.Do(func() {
				arrival.Go(func() {
					time.Sleep(after)
					r.merge(r.newer, r.owners[0])
				})
			})
		}
		if matchRequests(-1, -1, antiEntropyKinds...)(m) {
			return failRequest
		}
		return deliver
	})
	options := &pb.ReadOptions{R: replicaCountLevel(2), Mode: quorumMode(true)}
	if r.isQuery {
		resp, err := r.c.kv(r.owners[0]).Query(r.Context(), &pb.QueryRequest{
			Bucket: "default", PartitionKey: r.key.Partition, Options: options,
		})
		r.must(err)
		if n := len(resp.GetItems()); n != 1 {
			r.Fatalf("the query returned %d items, want 1", n)
		}
		return len(resp.GetItems()[0].GetVersions())
	}
	resp, err := r.c.kv(r.owners[0]).Get(r.Context(), &pb.GetRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: r.key.Partition}, Options: options,
	})
	r.must(err)
	return len(resp.GetVersions())
}

func TestLeafHashDescribesReturnedState(t *testing.T) { checkLeafRaces(t, false) }
func TestLeafHashDescribesReturnedPage(t *testing.T)  { checkLeafRaces(t, true) }

func checkLeafRaces(t *testing.T, isQuery bool) {
	t.Run("an acknowledged write arrives after the load", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			r := newLeafRace(t, isQuery)
			r.merge(r.newer, r.owners[1:]...)
			if n := r.readWhileNewerArrives(leafRacePause * 3 / 2); n != 2 {
				t.Errorf("the read returned %d versions, but a quorum had stored 2", n)
			}
		})
	})
	t.Run("an unacknowledged write arrives before the load", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			r := newLeafRace(t, isQuery)
			n, holders := r.readWhileNewerArrives(leafRacePause/2), 0
			for _, i := range r.owners {
				if len(r.state(i, r.key).Versions) >= n {
					holders++
				}
			}
			if holders < 2 {
				t.Errorf("the read returned %d versions, which only %d owners hold", n, holders)
			}
		})
	})
}
