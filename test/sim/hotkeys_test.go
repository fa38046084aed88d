package sim

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// hotKey is a three-node test cluster and the key of one frequently overwritten item.
type hotKey struct {
	*scriptedCluster
	k storage.Key
}

// TestHotKeys checks that the causal history of a frequently overwritten item stays bounded without
// losing or duplicating writes. It has one scenario for each such rule in
// docs/internals/causality.md.
func TestHotKeys(t *testing.T) {
	long.Test(t)
	for name, scenario := range map[string]func(hotKey){
		"LateRetry": lateRetry, "OvertakenFirstAttempt": delayedFirstAttempt,
		"RestartsWhileNodeIsDown": restartsWhileNodeIsDown,
		"SetReadsAtQuorum":        setReplacesMissedVersion,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newScriptedClusterOfSize(t, 3, 0, nil, func(*cluster) {})
				scenario(hotKey{r, r.key("hot")})
			})
		})
	}
}

// newSetRequest returns a put that replaces all versions, with a request ID for the current time.
func (h hotKey) newSetRequest(value string) *pb.PutRequest {
	id, err := causal.NewRequestID(h.c.members[0].clock.now().UnixMilli(), rand.Reader)
	h.must(err)
	return &pb.PutRequest{
		Key: &pb.ItemKey{PartitionKey: h.k.Partition}, Value: []byte(value), Context: []byte("*"), RequestId: id[:], Bucket: "default",
	}
}

func (h hotKey) send(at int, req *pb.PutRequest) *pb.PutResponse {
	h.Helper()
	resp, err := h.c.kv(at).Put(context.Background(), req)
	h.must(err)
	return resp
}

// overwrite sets the item n times, and returns the last response.
func (h hotKey) overwrite(at, n int) (resp *pb.PutResponse) {
	h.Helper()
	for range n {
		time.Sleep(time.Millisecond)
		resp = h.send(at, h.newSetRequest("hot"))
	}
	return resp
}

// values reads the item from all owners.
func (h hotKey) values() []string {
	h.Helper()
	resp, err := h.c.kv(0).Get(context.Background(), &pb.GetRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: h.k.Partition},
		Options: &pb.ReadOptions{R: replicaCountLevel(3)},
	})
	h.must(err)
	var got []string
	for _, v := range resp.GetVersions() {
		got = append(got, string(v.GetValue()))
	}
	slices.Sort(got)
	return got
}

func (h hotKey) wantValues(want ...string) {
	h.Helper()
	if got := h.values(); !slices.Equal(got, want) {
		h.Errorf("the item has the values %q, want %q", got, want)
	}
}

// restart crashes and restarts node i, and waits until the nodes in up are ready.
func (h hotKey) restart(i int, up ...int) {
	h.c.crash(i, 0)
	h.must(h.c.start(i))
	h.must(h.c.awaitReady(startTimeout, up))
}

// lateRetry checks that no node applies a retried write again after its request ID has been evicted
// from the item's causal history.
func lateRetry(h hotKey) {
	first := h.newSetRequest("first")
	h.send(0, first)
	h.overwrite(0, 200)
	if !h.send(0, first).GetRepeated() {
		h.Error("the coordinator did not recognize the retry")
	}
	if !h.send(1, first).GetRepeated() {
		h.Error("another owner did not recognize the retry")
	}
	for _, node := range h.activeNodes() { // empties the request logs
		h.restart(node, h.activeNodes()...)
	}
	if _, err := h.c.kv(1).Put(context.Background(), first); reasonOf(err) != "REQUEST_TOO_OLD" {
		h.Errorf("a retry after restarts: got %v, want REQUEST_TOO_OLD", err)
	}
	h.wantValues("hot")
}

// delayedFirstAttempt checks that a write is still applied if its first attempt arrives after
// many newer writes, all through the same coordinator.
func delayedFirstAttempt(h hotKey) {
	late := h.newSetRequest("late")
	h.overwrite(0, 200)
	h.send(0, late)
	h.wantValues("late")
}

// restartsWhileNodeIsDown repeatedly restarts the coordinator while a down node blocks garbage
// collection. The item's version vector must stop growing anyway. When the node returns, its stale
// version must stay superseded, and the vector must shrink.
func restartsWhileNodeIsDown(h hotKey) {
	stale := h.newSetRequest("stale")
	stale.Options = &pb.WriteOptions{W: replicaCountLevel(3)}
	h.send(2, stale)
	h.c.crash(2, 0)
	h.overwrite(0, 200)
	actors := func() int { return len(h.state(0, h.k).Context().Vector()) }
	var maxActors int
	for i := range 60 {
		h.restart(0, 0, 1)
		if size := len(h.overwrite(0, 2).GetContext()); size == 0 || size > 4<<10 {
			h.Fatalf("the context has %d bytes after %d restarts", size, i+1)
		}
		if i == 52 {
			maxActors = actors()
		}
	}
	if actors() > maxActors {
		h.Errorf("the vector has grown from %d to %d entries in the last restarts", maxActors, actors())
	}
	// Restart the node that has the stale version. A merge must not resurrect that version.
	before := h.state(0, h.k)
	h.must(h.c.start(2))
	h.must(h.c.awaitReady(startTimeout, h.activeNodes()))
	h.wantValues("hot")
	if merged := causal.Merge(causal.Siblings, before, h.state(2, h.k)); len(merged.Versions) != 1 {
		h.Errorf("the item has %d versions after the node has returned, want 1", len(merged.Versions))
	}
	h.await("the vector is pruned", 2*purgeableAge, func() error {
		h.overwrite(0, 1)
		h.wantValues("hot")
		if n := actors(); n > 8 {
			return fmt.Errorf("it has %d entries", n)
		}
		return nil
	})
}

// setReplacesMissedVersion checks that a set (an unconditional overwrite) replaces a version that its
// coordinator has missed, even at R = 1.
func setReplacesMissedVersion(h hotKey) {
	if !h.storeOrphanWrite(h.k, causal.Write{Value: []byte("missed")}, 1, 2) {
		h.Fatal("the owners rejected the write")
	}
	set := h.newSetRequest("set")
	set.Options = &pb.WriteOptions{R: replicaCountLevel(1), W: replicaCountLevel(1)}
	h.send(0, set)
	h.wantValues("set")
}
