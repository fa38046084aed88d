package integration

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/memcluster"
)

func TestBatchSendsOnePeerRequestPerOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 4)
		kv, first := pb.NewKVClient(dialFirstNode(t, c)), c.Nodes[0]
		keys := slices.DeleteFunc(numberedKeys("k", 300), func(k *pb.ItemKey) bool {
			return !slices.Contains(c.Owners(t, k.GetPartitionKey()), first)
		})
		time.Sleep(10 * time.Second) // let the new cluster settle
		wantRequests := func(what string, perPeer int, run func()) {
			synctest.Wait()
			before := hooks(first.Real()).PeerRequestsSent()
			run()
			synctest.Wait()
			if got, limit := hooks(first.Real()).PeerRequestsSent()-before, 3*perPeer; got == 0 || got > limit {
				t.Errorf("%s of %d keys sent %d peer requests, want 1 to %d", what, len(keys), got, limit)
			}
		}
		mustBatchPut(t, kv, newBatchPutRequest(numberedKeys("warm-up", 20), "v", nil))
		wantRequests("BatchPut", 1, func() { mustBatchPut(t, kv, newBatchPutRequest(keys, "v", nil)) })
		wantRequests("BatchGet", 1, func() { wantBatchGet(t, kv, keys, levelQuorum, "v") })
		wantRequests("BatchDelete", 2, func() { // reads the causal contexts, then writes
			req := new(pb.BatchDeleteRequest)
			for _, k := range keys {
				req.Items = append(req.Items, &pb.BatchDeleteItem{Key: k})
			}
			if _, err := kv.BatchDelete(t.Context(), req); err != nil {
				t.Fatal(err)
			}
		})
		wantBatchGet(t, kv, keys, levelAll)
	})
}

// writeToReplicas stores a version on the given nodes only, as if the other owners had missed the
// write. The version replaces all versions that earlier calls wrote.
func writeToReplicas(t *testing.T, keys []*pb.ItemKey, value string, nodes ...*memcluster.Node) {
	t.Helper()
	now, err := hooks(nodes[0].Real()).NextHLC()
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		for _, k := range keys {
			errs, commit := n.Real().Store().StartMerge(t.Context(), []storage.MergeRequest{{
				Key: replica.StorageKey(defaultBucketItem(n.Real(), k)), Policy: causal.Siblings, Group: 3,
				State: singleVersionState(now, value), Epoch: n.Real().Epoch().Number,
			}})
			if err := commit.Wait(t.Context()); err != nil || errs[0] != nil {
				t.Fatal(err, errs[0])
			}
		}
	}
}

func singleVersionState(at causal.HLC, value string) causal.State {
	version := causal.Version{Dot: causal.Dot{Actor: 1, HLC: at}, Value: []byte(value)}
	return causal.State{Versions: []causal.Version{version}}
}

func TestBatchGetRepairsStaleReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3)
		kv := pb.NewKVClient(dialFirstNode(t, c))
		// The first node coordinates, so a quorum read finds it stale whichever peer it asks.
		for stale, r := range []*pb.Consistency{levelQuorum, levelAll} {
			keys := numberedKeys(c.Nodes[stale].Name, 10)
			writeToReplicas(t, keys, "new", slices.Delete(slices.Clone(c.Nodes), stale, stale+1)...)
			wantReplicaValues(t, c.Nodes[stale].Real(), keys)
			wantBatchGet(t, kv, keys, r, "new")
			synctest.Wait()
			wantReplicaValues(t, c.Nodes[stale].Real(), keys, "new")
		}
	})
}

func TestBatchPutSetsOnlyVersionFlag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3)
		kv := pb.NewKVClient(dialFirstNode(t, c))
		time.Sleep(10 * time.Second) // let the new cluster settle
		for name, test := range map[string]struct {
			holders []*memcluster.Node // nodes that already hold another version
			w       *pb.Consistency
			want    bool
		}{
			"new item at quorum": {nil, levelQuorum, true},
			"new item at all":    {nil, levelAll, true},
			"on the coordinator": {c.Nodes[:1], levelQuorum, false},
			"on one peer":        {c.Nodes[2:], levelAll, false},
			"on both peers":      {c.Nodes[1:], levelQuorum, false},
			"on both peers, W=1": {c.Nodes[1:], levelOne, false},
		} {
			keys := numberedKeys(name, 5)
			if test.holders != nil {
				writeToReplicas(t, keys, "other", test.holders...)
			}
			for _, r := range mustBatchPut(t, kv, newBatchPutRequest(keys, "v", &pb.WriteOptions{W: test.w})) {
				if r.GetOnlyVersion() != test.want {
					t.Errorf("%s: got %v, want only_version=%t", name, r, test.want)
				}
			}
		}
	})
}

func writeBatchRequest(m *peerpb.WriteBatch) *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_WriteBatch{WriteBatch: m}}
}

func readDigestsRequest(m *peerpb.ReadDigests) *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ReadDigests{ReadDigests: m}}
}

// validWriteBatch returns a WriteBatch that writes "v" to n keys in the default bucket.
func validWriteBatch(t *testing.T, from *node.Node, prefix string, n int) *peerpb.WriteBatch {
	now, err := hooks(from).NextHLC()
	if err != nil {
		t.Fatal(err)
	}
	m := &peerpb.WriteBatch{BucketId: hooks(from).BucketID("default"), N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS}
	for i := range n {
		m.PartitionKeys, m.SortKeys = append(m.PartitionKeys, []byte(numberedName(prefix, i))), append(m.SortKeys, nil)
		m.States = append(m.States, causal.AppendState(nil, singleVersionState(now, "v")))
		m.Timestamps = append(m.Timestamps, uint64(now))
	}
	return m
}

func TestMalformedPeerBatchIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3)
		from, to := c.Nodes[0].Real(), c.Nodes[1].Real()
		write := func(change func(*peerpb.WriteBatch)) *peerpb.PeerRequest {
			m := validWriteBatch(t, from, "k", 2)
			change(m)
			return writeBatchRequest(m)
		}
		read := func(partitions [][]byte, numSortKeys int) *peerpb.PeerRequest {
			return readDigestsRequest(&peerpb.ReadDigests{
				BucketId: hooks(from).BucketID("default"), N: 3,
				PartitionKeys: partitions, SortKeys: make([][]byte, numSortKeys),
			})
		}
		k := [][]byte{[]byte("k")}
		for name, req := range map[string]*peerpb.PeerRequest{
			"write without partition keys": write(func(m *peerpb.WriteBatch) { m.PartitionKeys = nil }),
			"write without sort keys":      write(func(m *peerpb.WriteBatch) { m.SortKeys = nil }),
			"write without states":         write(func(m *peerpb.WriteBatch) { m.States = nil }),
			"write with too few times":     write(func(m *peerpb.WriteBatch) { m.Timestamps = m.Timestamps[:1] }),
			"write of too many items":      writeBatchRequest(validWriteBatch(t, from, "k", 1001)),
			"read without sort keys":       read(k, 0),
			"read without partition keys":  read(nil, 1),
			"read of an empty key":         read([][]byte{nil}, 1),
			"read of too many items":       read(slices.Repeat(k, 1001), 1001),
		} {
			if reply, err := hooks(from).CallPeer(t.Context(), to.ID(), req); err == nil {
				t.Errorf("%s: got %v, want an error", name, reply)
			}
		}
		for _, empty := range []*peerpb.PeerRequest{writeBatchRequest(nil), readDigestsRequest(nil)} {
			if _, err := hooks(from).CallPeer(t.Context(), to.ID(), empty); err != nil {
				t.Errorf("%v: %v", empty, err)
			}
		}
		wantReplicaValues(t, to, numberedKeys("k", 2))
	})
}

func TestWriteBatchSkipsInvalidItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3)
		from, to := c.Nodes[0].Real(), c.Nodes[1].Real()
		future := causal.AppendState(nil, singleVersionState(1<<62+1<<61, "v"))
		for name, test := range map[string]struct {
			change       func(*peerpb.WriteBatch)
			storesSecond bool
		}{
			"empty key":      {func(m *peerpb.WriteBatch) { m.PartitionKeys[0] = nil }, true},
			"long sort key":  {func(m *peerpb.WriteBatch) { m.SortKeys[0] = make([]byte, 1<<17) }, true},
			"corrupt state":  {func(m *peerpb.WriteBatch) { m.States[0] = []byte{0xff, 0xff} }, true},
			"future version": {func(m *peerpb.WriteBatch) { m.States[0] = future }, true},
			"linearizable": {
				func(m *peerpb.WriteBatch) { m.Conflict = pb.ConflictPolicy_CONFLICT_POLICY_LINEAR }, false,
			},
		} {
			m, keys := validWriteBatch(t, from, name, 2), numberedKeys(name, 2)
			test.change(m)
			reply, err := hooks(from).CallPeer(t.Context(), to.ID(), writeBatchRequest(m))
			got, failed := reply.GetWriteBatch().GetOutcomes(), peerpb.WriteOutcome_WRITE_OUTCOME_UNSPECIFIED
			if err != nil || len(got) != 2 || got[0] != failed || (got[1] != failed) != test.storesSecond {
				t.Errorf("%s: got outcomes %v, error %v", name, got, err)
			}
			if wantReplicaValues(t, to, keys[:1]); test.storesSecond {
				wantReplicaValues(t, to, keys[1:], "v")
			}
		}
	})
}

func TestPeerBatchWithUnknownGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3)
		from, to := c.Nodes[0].Real(), c.Nodes[1].Real()
		for _, group := range []uint32{200, 1<<32 - 1} {
			m := validWriteBatch(t, from, "k", 1)
			m.N = group
			reply, _ := hooks(from).CallPeer(t.Context(), to.ID(), writeBatchRequest(m)) // may also fail as a whole
			if got := reply.GetWriteBatch().GetOutcomes(); len(got) > 0 && got[0] != 0 {
				t.Errorf("WriteBatch for group %d: got %v, want a failure", group, got)
			}
			reply, _ = hooks(from).CallPeer(t.Context(), to.ID(), readDigestsRequest(&peerpb.ReadDigests{
				BucketId: m.BucketId, N: group, PartitionKeys: m.PartitionKeys, SortKeys: m.SortKeys,
			}))
			if got := reply.GetReadDigests().GetDigests(); len(got) > 0 && len(got[0]) > 0 {
				t.Errorf("ReadDigests for group %d: got %x, want no digest", group, got)
			}
		}
	})
}
