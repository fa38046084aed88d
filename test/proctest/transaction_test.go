//go:build unix

package proctest

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/chaos/seam"
	"github.com/starling-db/starling/test/long"
)

// TestKilledTransactionCoordinator kills a coordinator that holds locks, before and after its commit.
// The items must be readable and writable while the coordinator stays down.
func TestKilledTransactionCoordinator(t *testing.T) {
	long.Test(t)
	binary := filepath.Join(t.TempDir(), "victim")
	if err := errors.Join(StatSources(), Build("", "test/chaos/victim", binary)); err != nil {
		t.Fatal(err)
	}
	for step, want := range map[transaction.ProtocolStep]string{
		transaction.StepAllLocked: "1", transaction.StepCommitted: "2",
	} {
		t.Run(string(step), func(t *testing.T) {
			checkKilledCoordinator(t, startWithKillAtStep(t, binary, step), want)
		})
	}
}

// startWithKillAtStep starts three nodes. The first kills itself after the given step of the commit
// protocol.
func startWithKillAtStep(t *testing.T, binary string, step transaction.ProtocolStep) *Cluster {
	c := newUnstarted(t, Options{Nodes: 3, Binary: binary})
	for i, settings := range []seam.Settings{{KillAfter: step}, {}, {}} {
		c.Node(i).BeforeStart = func(cmd *exec.Cmd) error {
			cmd.Stdout = io.Discard
			stdin, err := cmd.StdinPipe()
			if err != nil {
				return err
			}
			return seam.Send(stdin, settings)
		}
	}
	c.Restart(c.AllIndexes()...)
	c.WaitReady()
	return c
}

// pinnedClient returns a client that sends each call once, to one node.
func pinnedClient(t *testing.T, n *Node) *client.Client {
	conn, err := grpc.NewClient("passthrough:///"+n.Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return client.Through(conn)
}

func checkKilledCoordinator(t *testing.T, c *Cluster, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), WaitTimeout)
	defer cancel()
	const bucket = "accounts"
	cl := c.Client()
	if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: bucket, Conflict: client.ConflictLinearizable}); err != nil {
		t.Fatal(err)
	}
	items := []client.ItemRef{{Bucket: bucket, Key: client.NewKey("a", "")}, {Bucket: bucket, Key: client.NewKey("b", "")}}
	increment := []client.Action{items[0].Add(1), items[1].Add(1)}
	survivor, victim := pinnedClient(t, c.Node(1)).Transactions(), pinnedClient(t, c.Node(0)).Transactions()
	var err error
	lastError := func() string { return err.Error() }
	c.Within(WaitTimeout, "the first commit", func() bool {
		_, err = survivor.WithToken("setup").Write(ctx, increment) // the token makes every retry safe
		return err == nil
	}, lastError)
	c.Within(WaitTimeout, "a transaction that may have taken effect", func() bool {
		_, err = victim.Write(ctx, increment)
		return err == nil || errors.Is(err, client.ErrOutcomeUnknown)
	}, lastError)
	if !errors.Is(err, client.ErrOutcomeUnknown) {
		t.Fatalf("transaction on the killed node: got %v, want an unknown outcome", err)
	}
	killed := time.Now()
	if _, err := c.Node(0).Wait(WaitTimeout); err != nil {
		t.Fatal(err)
	}
	for _, item := range items {
		result, err := cl.Get(ctx, bucket, item.Key)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := result.Value(); string(got) != want {
			t.Errorf("item %s: got %q (%v), want %q", item.Key.Partition, got, err, want)
		}
	}
	checkDuration(t, "the items were read", time.Since(killed), 500*time.Millisecond)
	for _, item := range items {
		if _, err := cl.Put(ctx, bucket, item.Key, []byte("0"), client.IfValue([]byte(want))); err != nil {
			t.Fatal(err)
		}
	}
	checkDuration(t, "the items were written", time.Since(killed), 6*time.Second)
}
