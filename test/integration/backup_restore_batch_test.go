package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func TestStaleRestoreBatchIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newProxyFixture(t)
		w.startWithArchiving(3, w.storeForNode)
		w.createBuckets()
		w.write("single", "k", "v")
		time.Sleep(10 * time.Second)
		_, err := w.client.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "single", To: "copy", Apply: true})
		must(t, err)
		w.setFault(linkDenied, "n1") // n1 does not finish its share
		time.Sleep(2 * time.Second)

		from, to := w.cluster.Nodes[0].Real(), w.cluster.Nodes[1].Real()
		id, begun := hooks(to).BucketID("copy"), hooks(to).RestoreStartedAt("copy")
		state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, begun, causal.Write{Value: []byte("v")})
		send := func(name string, change func(*peerpb.RestoreItems)) {
			partition := []byte(name)
			for !to.Epoch().IsOwner(to.Epoch().PartitionOf(ring.TokenOf(id, partition)), 1, to.ID()) {
				partition = append(partition, '+')
			}
			k := storage.Key{Token: uint64(ring.TokenOf(id, partition)), Partition: partition}
			m := &peerpb.RestoreItems{
				BucketId: id, BegunHlc: uint64(begun), Epoch: to.Epoch().Number,
				Process: to.Store().ProcessID(),
				Keys:    [][]byte{storage.AppendRangeKey(nil, k)}, States: [][]byte{causal.AppendState(nil, state)},
			}
			change(m)
			reply, err := hooks(from).CallPeer(t.Context(), to.ID(), &peerpb.PeerRequest{Body: &peerpb.PeerRequest_RestoreItems{RestoreItems: m}})
			if reply.GetRestoreItems().GetAccepted() != (name == "valid") {
				t.Errorf("%s: got %v, %v", name, reply, err)
			}
		}
		send("valid", func(*peerpb.RestoreItems) {})
		send("other epoch", func(m *peerpb.RestoreItems) { m.Epoch++ })
		send("other restore", func(m *peerpb.RestoreItems) { m.BegunHlc-- })
		send("other process", func(m *peerpb.RestoreItems) { m.Process++ })
		send("no state", func(m *peerpb.RestoreItems) { m.States = nil })
		send("short key", func(m *peerpb.RestoreItems) { m.Keys[0] = []byte{1} })
		w.setFault(linkHealthy, "n1")
		time.Sleep(15 * time.Second)
		send("after opening", func(*peerpb.RestoreItems) {})
		found := 0
		for page, err := range w.client.Scan(t.Context(), "copy", client.ScanOptions{}) {
			must(t, err)
			found += len(page.Items)
		}
		if found != 2 {
			t.Errorf("the bucket has %d items, want the archived one and the valid one", found)
		}
	})
}
