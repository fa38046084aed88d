package sim

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// receiptCluster has one counter. Its callers are like those of the HTTP API: they send increments
// without a request ID, and retry them with the ID from the response.
type receiptCluster struct {
	*scriptedCluster
	key      storage.Key
	owner    []int
	nonOwner int
}

func newReceiptCluster(t *testing.T) *receiptCluster {
	r := &receiptCluster{scriptedCluster: newScriptedCluster(t, 0, nil, func(*cluster) {})}
	b, _, err := r.via(0).CreateBucket(t.Context(), client.Bucket{Name: "counts", N: 3, Conflict: client.ConflictCounter})
	r.must(err)
	r.key = storage.Key{Bucket: b.ID, Token: uint64(ring.TokenOf(b.ID, []byte("k"))), Partition: []byte("k")}
	at, err := r.c.admin(0).Locate(t.Context(), &pb.LocateRequest{Bucket: b.Name, PartitionKey: r.key.Partition})
	r.must(err)
	for _, p := range at.GetPreference() {
		i := slices.IndexFunc(r.c.members, func(m *member) bool { return m.cfg.Name == p.GetName() })
		if p.GetOwner() {
			r.owner = append(r.owner, i)
		} else {
			r.nonOwner = i
		}
	}
	return r
}

func (r *receiptCluster) via(node int) *client.Client { return client.Gateway(r.c.members[node].conn) }

func (r *receiptCluster) add(node int, key string, delta int64, opts ...client.CallOption) (client.RequestID, error) {
	opts = append([]client.CallOption{client.Strict(), client.Timeout(time.Second)}, opts...)
	written, err := r.via(node).Counter("counts", client.NewKey(key, "")).Add(r.Context(), delta, opts...)
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.RequestID, err
	}
	return written.RequestID, nil
}

// addUnknown cuts a node off and sends it an increment, which no other node receives.
func (r *receiptCluster) addUnknown(node int, delta int64) client.RequestID {
	r.Helper()
	r.setIsolated(node, true)
	id, err := r.add(node, "k", delta)
	if !errors.Is(err, client.ErrOutcomeUnknown) || id.IsZero() {
		r.Fatalf("got the request ID %v and %v, want an unknown outcome with an ID", id, err)
	}
	return id
}

func (r *receiptCluster) setIsolated(node int, cut bool) {
	for _, other := range r.activeNodes() {
		if other != node {
			r.setPartitioned(hostID(node), hostID(other), cut)
		}
	}
}

// heal reconnects a node after its requests in flight have expired, and restarts it if it has crashed.
func (r *receiptCluster) heal(node int) {
	time.Sleep(3 * time.Second)
	r.setIsolated(node, false)
	if r.c.runningNode(node) == nil {
		r.must(r.c.start(node))
	}
	r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
}

// wantConfirmed retries with another amount, at the level all. Every owner must then store want.
func (r *receiptCluster) wantConfirmed(node int, id client.RequestID, want int64) {
	r.Helper()
	r.await("the retry succeeds", 20*time.Second, func() error {
		_, err := r.add(node, "k", 1e9, client.WithRequestID(id), client.W(client.All))
		return err
	})
	for _, owner := range r.owner {
		if got, err := causal.CounterValue(r.state(owner, r.key)); err != nil || got.Int64() != want {
			r.Errorf("%s stores %v, %v; want %d", nodeName(owner), got, err, want)
		}
	}
}

func (r *receiptCluster) wantUnknown(node int, key string, id client.RequestID) {
	r.Helper()
	got, err := r.add(node, key, 1e9, client.WithRequestID(id))
	if !errors.Is(err, client.ErrOutcomeUnknown) || got != id {
		r.Errorf("a retry on %s returned %v and %v, want an unknown outcome and %v", nodeName(node), got, err, id)
	}
}

func (r *receiptCluster) wantValue(key string, want int64) {
	r.Helper()
	r.await("the counter has its value", 20*time.Second, func() error {
		got, err := r.via(0).Counter("counts", client.NewKey(key, "")).Value(r.Context(), client.R(client.All), client.Strict())
		if err == nil && got != want {
			r.Fatalf("the counter %s is %d, want %d", key, got, want)
		}
		return err
	})
}

func TestIncrementRetryCountsOnce(t *testing.T) {
	for name, scenario := range map[string]func(r *receiptCluster){
		"stored on one owner": func(r *receiptCluster) {
			entry := r.owner[0]
			id := r.addUnknown(entry, 1)
			for _, node := range r.activeNodes() {
				r.wantUnknown(node, "k", id) // no majority can store the increment
			}
			r.heal(entry)
			for _, node := range r.activeNodes() {
				r.wantConfirmed(node, id, 1)
				r.wantUnknown(node, "other", id)
			}
			r.wantValue("other", 0)
		},
		"stored nowhere": func(r *receiptCluster) {
			id := r.addUnknown(r.nonOwner, 1)
			time.Sleep(15 * time.Second) // the writer expires
			r.heal(r.nonOwner)
			r.wantUnknown(r.owner[0], "k", id)
			r.wantValue("k", 0)
			r.wantConfirmed(r.nonOwner, id, 1)
			r.wantConfirmed(r.owner[0], id, 1)
		},
		"shared writes": func(r *receiptCluster) {
			entry := r.owner[0]
			r.setIsolated(entry, true)
			ids := make([]client.RequestID, 8)
			var running sync.WaitGroup
			for i := range ids {
				running.Go(func() { ids[i], _ = r.add(entry, "k", 1<<i) })
				time.Sleep(100 * time.Millisecond)
			}
			running.Wait()
			r.heal(entry)
			var want int64
			for i, id := range ids {
				if !id.IsZero() { // the others were rejected
					want += 1 << i
					_, err := r.add(r.nonOwner, "k", 1<<i, client.WithRequestID(id))
					r.must(err)
				}
			}
			if want < 1<<4 {
				r.Errorf("only the increments %b have an unknown outcome", want)
			}
			r.wantValue("k", want)
		},
		"later increments and a crash": func(r *receiptCluster) {
			entry := r.owner[0]
			id := r.addUnknown(entry, 1)
			r.heal(entry)
			_, err := r.add(entry, "k", 10)
			r.must(err)
			r.wantConfirmed(entry, id, 11)
			r.c.crash(entry, 0)
			r.heal(entry)
			r.wantConfirmed(entry, id, 11)
		},
		"lost in a disk rollback": func(r *receiptCluster) {
			entry := r.owner[0]
			_, err := r.add(entry, "k", 10, client.W(client.All))
			r.must(err)
			image := r.c.members[entry].disk.snapshot(100)
			id := r.addUnknown(entry, 1)
			r.c.crash(entry, 0)
			r.c.members[entry].disk.replace(image)
			r.heal(entry)
			_, err = r.add(entry, "k", 100)
			r.must(err)
			for _, node := range r.activeNodes() {
				r.wantUnknown(node, "k", id)
			}
			r.wantValue("k", 110)
		},
		"deleted and folded": func(r *receiptCluster) {
			entry := r.owner[0]
			id := r.addUnknown(entry, 1)
			r.heal(entry)
			r.wantConfirmed(entry, id, 1)
			_, err := r.via(entry).Set(r.Context(), "counts", client.NewKey("k", ""), []byte("10"))
			r.must(err)
			r.wantConfirmed(entry, id, 10)
			r.await("the writer is folded", 10*time.Minute, func() error {
				_, err := r.add(r.owner[1], "k", 0, client.W(client.All))
				if _, found := causal.Receipt(id).FindTally(r.state(entry, r.key)); found {
					return fmt.Errorf("the tally remains (%v)", err)
				}
				return nil
			})
			for _, node := range r.activeNodes() {
				r.wantUnknown(node, "k", id)
			}
			r.wantValue("k", 10)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { scenario(newReceiptCluster(t)) })
		})
	}
}
