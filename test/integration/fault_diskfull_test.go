package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// A node whose disk is nearly full serves reads, forwards writes to nodes with free space, and
// catches up once it has space again. Writes fail, with DISK_FULL, only when all disks are full.
func TestFullDisks(t *testing.T) {
	long.Test(t)
	const reserve, freeBytes = 64 << 20, 1 << 30
	c := newParallelCluster(t, testcluster.Options{Nodes: 4, Configure: func(_ int, cfg *config.Config) {
		cfg.DiskReserve, cfg.SlowReplica = reserve, time.Second
	}})
	for i := range c.Size() {
		c.SetDiskFree(i, freeBytes)
	}
	c.stopAll()
	c.startAndWaitReady(indexesBelow(c.Size())...)
	k := func(i int) *pb.ItemKey { return key("full", fmt.Sprint(i)) }
	owners, others := c.Owners("", k(0).GetPartitionKey())
	full, strict := owners[0], &pb.WriteOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
	c.put(full, &pb.PutRequest{Key: k(0), Value: []byte("before")})
	isFull := func(i int) bool {
		st, err := c.Admin(i).Status(context.Background(), &pb.StatusRequest{})
		if err != nil {
			return false
		}
		for _, n := range st.GetNodes() {
			if n.GetName() == c.Name(i) {
				return n.GetReady() && strings.Contains(n.GetReason(), "rejecting writes")
			}
		}
		return false
	}

	c.SetDiskFree(full, reserve-1)
	c.Eventually("the node says that its disk is full", func() bool { return isFull(full) })
	for i := 1; i <= 10; i++ {
		c.put(full, &pb.PutRequest{Key: k(i), Value: []byte("x"), Options: strict})
	}
	// The write still reaches three replicas, because a fallback replaces the full owner.
	resp := c.put(full, &pb.PutRequest{Key: k(11), Value: []byte("x"), Options: &pb.WriteOptions{W: levelAll}})
	if resp.GetFallbacks() != 1 {
		t.Errorf("the write used %d fallbacks, want 1", resp.GetFallbacks())
	}
	c.checkValues(full, "", k(0), "before")
	c.checkValues(full, "", k(1), "x")

	for _, i := range append(owners[1:], others...) {
		c.SetDiskFree(i, reserve-1)
	}
	c.Eventually("all nodes report a full disk", func() bool {
		for i := range c.Size() {
			if !isFull(i) {
				return false
			}
		}
		return true
	})
	for i := range c.Size() {
		c.Eventually("a put says that all disks are full", func() bool { // a busy replica may not answer in time
			_, err := c.tryPut(i, &pb.PutRequest{Key: k(99), Value: []byte("x")})
			if err == nil {
				t.Fatal("a put succeeded when all disks were full")
			}
			return reasonOf(err) == "DISK_FULL"
		})
		c.checkValues(i, "", k(1), "x")
	}

	for i := range c.Size() {
		c.SetDiskFree(i, freeBytes)
	}
	c.Eventually("writes resume", func() bool {
		_, err := c.tryPut(full, &pb.PutRequest{
			Key: k(12), Value: []byte("x"), Options: &pb.WriteOptions{W: levelAll, Mode: strict.Mode},
		})
		return err == nil
	})
	c.Eventually("the node is caught up", func() bool {
		for i := range c.Size() {
			h, err := c.Admin(i).Hints(context.Background(), &pb.HintsRequest{})
			if err != nil || len(h.GetHints()) > 0 || len(h.GetMissing()) > 0 {
				return false
			}
		}
		return true
	})
}
