package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// withTLS returns a function that enables TLS between nodes. TLS remains optional for clients.
func withTLS(t *testing.T) func(int, *config.Config) {
	t.Helper()
	ca, err := identity.NewAuthority("test", time.Now())
	must(t, err)
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "ca.crt"), ca.Cert, 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "ca.key"), ca.Key, 0o600))
	return func(_ int, c *config.Config) { c.Certs, c.ClientTLS = dir, config.TLSAccept }
}

// TestKeyRotation rotates the gossip key while one node is down and another is partitioned. Both
// rejoin without intervention.
func TestKeyRotation(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 4, Configure: withTLS(t)})
	var clockOffset time.Duration
	advanceClocks := func(d time.Duration) {
		clockOffset += d
		for i := range c.Size() {
			c.SetClockOffset(i, clockOffset)
		}
	}
	waitForActiveKey := func(shared, inUse int, nodes ...int) {
		t.Helper()
		for _, i := range nodes {
			c.Eventually(fmt.Sprintf("node %d uses key %d of %d", i, inUse, shared), func() bool {
				got, used := hooks(c.Node(i)).ClusterKeyState()
				return got == shared && used == inUse
			})
		}
	}
	item := key("item", "")
	put := func(at int, causalCtx []byte) ([]byte, error) { // no request ID: node clocks run ahead
		ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
		defer cancel()
		resp, err := c.KV(at).Put(ctx, &pb.PutRequest{
			Key: item, Value: []byte("x"), Context: causalCtx, Options: &pb.WriteOptions{W: levelAll},
		})
		return resp.GetContext(), err
	}
	first, err := put(0, nil)
	must(t, err)
	waitForActiveKey(1, 0, 0, 1, 2, 3)
	advanceClocks(2 * time.Minute)
	waitForActiveKey(1, 1, 0, 1, 2, 3)
	c.WaitReady()
	second, err := put(1, first)
	must(t, err)

	c.Stop(3)
	c.Isolate(2)
	rotate := func() error {
		_, err := c.Admin(0).ChangeKeys(t.Context(), &pb.ChangeKeysRequest{})
		return err
	}
	if err := rotate(); status.Code(err) != codes.Unavailable {
		t.Fatalf("key rotation that misses two nodes: %v", err)
	}
	if err := rotate(); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("key rotation during another rotation: %v", err)
	}
	waitForActiveKey(2, 1, 0, 1)
	advanceClocks(10 * time.Minute) // the first key is no longer accepted
	waitForActiveKey(2, 2, 0, 1)
	c.Heal()
	c.Start(3)
	waitForActiveKey(2, 2, 2, 3)
	c.WaitReady()
	_, err = put(3, second)
	must(t, err)

	advanceClocks(2 * time.Hour)
	c.WaitReady()
	seen := causal.NewPast([]causal.Dot{{Actor: 1, HLC: causal.NewHLC(time.Now().UnixMilli(), 0)}}, nil)
	bucket, probes := c.lookUpBucket(0, "default").GetId(), 0
	waitForgedRejected := func(refuses bool) {
		t.Helper()
		c.Eventually(fmt.Sprintf("a context that a client has made is refused: %v", refuses), func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
			defer cancel()
			probes++ // use a new item each time, because an accepted probe leaves a sibling
			probe := key(fmt.Sprint("probe", probes), "")
			forged := c.contextSealer().Seal(causal.ItemKey{Bucket: bucket, Partition: probe.GetPartitionKey()}, seen)
			_, err := c.KV(0).Delete(ctx, &pb.DeleteRequest{Key: probe, Context: forged})
			return err == nil && !refuses || refuses && reasonOf(err) == "INVALID_CONTEXT"
		})
	}
	waitForgedRejected(true)

	// Restart the nodes one by one with TLS optional, which disables the shared keys, and then with
	// TLS required. Causal contexts from every node must stay valid throughout.
	lastCtx, err := put(0, nil)
	must(t, err)
	for _, mode := range []string{config.TLSAccept, config.TLSRequire} {
		for i := range c.Size() {
			c.Stop(i)
			c.Configure(i, func(cfg *config.Config) { cfg.TLS = mode })
			c.Start(i)
			c.WaitReady()
			for j := range c.Size() {
				if lastCtx, err = put(j, lastCtx); err != nil {
					t.Errorf("with %d nodes that %s TLS: a put through node %d: %v", i+1, mode, j, err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
				if _, err := c.KV(j).Delete(ctx, &pb.DeleteRequest{Key: key("other", "")}); err != nil {
					t.Errorf("with %d nodes that %s TLS: a delete through node %d: %v", i+1, mode, j, err)
				}
				cancel()
			}
			if advanceClocks(2 * time.Minute); i == 1 {
				waitForgedRejected(false)
			}
		}
	}
	advanceClocks(2 * time.Hour)
	waitForgedRejected(true)
}
