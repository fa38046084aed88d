//go:build unix

package compat

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestSafetyRulesInMixedCluster checks the rules that need no feature level beside nodes of release 0.6, and that
// the others wait for the upgrade.
func TestSafetyRulesInMixedCluster(t *testing.T) {
	long.Test(t)
	t.Parallel()
	current, err := proctest.Binary()
	must(t, err)
	c := proctest.New(t, proctest.Options{Name: "safety", Nodes: 3, Binary: earlierRelease(t, release.Sixth).starling})
	upgrade := func(i int) {
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Process.Binary = current
		c.Restart(i)
		c.WaitReady()
	}
	upgrade(0)
	db, ctx := pinnedClient(t, c.Node(0)), t.Context()
	_, _, err = db.CreateBucket(ctx, client.Bucket{Name: "b"})
	must(t, err)
	must(t, db.DropBucket(ctx, "b"))
	_, _, err = db.CreateBucket(ctx, client.Bucket{Name: "b"})
	must(t, err)
	checkRetriedDeleteWithOldID(t, db)

	enable := func(db *client.Client) (strictErr, disksErr error) {
		_, strictErr = db.AlterBucket(ctx, "b", client.BucketChange{Mode: client.ModeStrict})
		_, disksErr = db.SetSelfHealing(ctx, client.SelfHealingChange{Disks: client.DisksPersistent})
		return strictErr, disksErr
	}
	for i := range 2 {
		strictErr, disksErr := enable(pinnedClient(t, c.Node(i)))
		if !errors.Is(strictErr, client.ErrUnsupported) || !errors.Is(disksErr, client.ErrUnsupported) {
			t.Errorf("node %d: got %v and %v, want both settings to be unsupported", i, strictErr, disksErr)
		}
	}
	checkInheritedTouch(t, c)
	upgrade(1)
	upgrade(2)
	c.Within(proctest.WaitTimeout, "the settings are accepted", func() bool { return errors.Join(enable(db)) == nil })
}

// pinnedClient returns a client that calls only one node.
func pinnedClient(t *testing.T, n *proctest.Node) *client.Client {
	conn, err := grpc.NewClient(n.Addrs.Client, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return client.Through(conn)
}

func checkRetriedDeleteWithOldID(t *testing.T, db *client.Client) {
	key := client.NewKey("deleted", "")
	id, err := db.NewRequestID()
	must(t, err)
	_, err = db.Put(t.Context(), "b", key, []byte("v"), client.W(client.All))
	must(t, err)
	_, err = db.Delete(t.Context(), "b", key, client.WithRequestID(id.WithMillis(id.Millis()-300)), client.WithAttempt(client.RetryAttempt))
	must(t, err)
	got, err := db.Get(t.Context(), "b", key)
	must(t, err)
	if len(got.Versions) > 0 {
		t.Errorf("the retried delete has left %v", got.Versions)
	}
}

// checkInheritedTouch gives node 2 a late attempt of a write that was made permanent. Only node 0 knows the rule,
// but the others must store its result.
func checkInheritedTouch(t *testing.T, c *proctest.Cluster) {
	key, db, old := client.NewKey("touched", ""), pinnedClient(t, c.Node(0)), pinnedClient(t, c.Node(2))
	c.Terminate(proctest.WaitTimeout, 2)
	id, err := db.NewRequestID()
	must(t, err)
	put := func(db *client.Client, attempt client.Attempt, w client.Level) (*client.Written, error) {
		return db.Put(t.Context(), "b", key, []byte("v"), client.TTL(time.Hour), client.W(w),
			client.WithRequestID(id), client.WithAttempt(attempt))
	}
	retry, err := put(db, client.RetryAttempt, client.Quorum)
	must(t, err)
	_, err = db.Persist(t.Context(), "b", key)
	must(t, err)

	c.Kill9(0, 1)
	c.Restart(2)
	var late *client.Written
	c.Within(proctest.WaitTimeout, "node 2 accepts the late attempt", func() bool {
		late, err = put(old, client.FirstAttempt, client.One)
		return err == nil
	})
	if late.Dot == retry.Dot {
		t.Fatal("the late attempt has no version of its own")
	}
	c.Restart(0, 1)
	c.WaitReady()
	c.Within(proctest.WaitTimeout, "node 2 returns the late attempt without its TTL", func() bool {
		got, err := old.Get(t.Context(), "b", key, client.R(client.All))
		return err == nil && len(got.Versions) == 1 && got.Versions[0].Dot == late.Dot && got.Versions[0].Expires.IsZero()
	})
}
