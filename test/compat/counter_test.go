//go:build unix

package compat

import (
	"fmt"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

const counterBucket = "views"

// counterCluster is a cluster whose three nodes own every counter, so each coordinates the calls that it receives.
type counterCluster struct {
	*proctest.Cluster
	t *testing.T
}

// TestCounterSetsAcrossReleases checks that the latest release reads, merges and replaces the counter sets of this
// one, and that concurrent sets by upgraded nodes do not add up.
func TestCounterSetsAcrossReleases(t *testing.T) {
	long.Test(t)
	t.Parallel()
	release.Latest(t, func(t *testing.T, r release.Release) {
		earlier := earlierRelease(t, r).starling
		current, err := proctest.Binary()
		must(t, err)
		c := counterCluster{proctest.New(t, proctest.Options{Name: "counters", Nodes: 3, Binary: earlier}), t}
		_, _, err = c.Client().CreateBucket(t.Context(), client.Bucket{Name: counterBucket, Conflict: client.ConflictCounter})
		must(t, err)

		c.restartAs(current, 0, 1)
		c.alternateWrites(0, 2)
		c.raceSets("mixed")
		c.restartAs(current, 2)
		c.raceSets("upgraded")
		c.restartAs(earlier, 0, 1, 2)
		c.wantRacedCounters("upgraded")
	})
}

func (c counterCluster) restartAs(binary string, nodes ...int) {
	for _, i := range nodes {
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Process.Binary = binary
		c.Restart(i)
		c.WaitReady()
	}
	for i := range c.Size() {
		probe := c.through(i).Counter(counterBucket, client.NewKey("probe", ""))
		c.Within(proctest.WaitTimeout, "the node reaches all owners", func() bool {
			_, err := probe.Value(c.t.Context(), client.R(client.All))
			return err == nil
		})
	}
}

func (c counterCluster) through(node int) *client.Client {
	conn, err := grpc.NewClient(c.Node(node).Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return client.Through(conn)
}

// alternateWrites follows each kind of write through one release with each kind through the other.
func (c counterCluster) alternateWrites(upgraded, old int) {
	ctx, key := c.t.Context(), client.NewKey("alternating", "")
	clients := []*client.Client{c.through(upgraded), c.through(old)}
	var want int64
	write := func(cl *client.Client, kind string) {
		var err error
		switch kind {
		case "set":
			want = -want - 100
			_, err = cl.Put(ctx, counterBucket, key, fmt.Append(nil, want))
		case "add":
			want += 7
			_, err = cl.Counter(counterBucket, key).Add(ctx, 7)
		case "delete":
			want = 0
			_, err = cl.Delete(ctx, counterBucket, key)
		}
		must(c.t, err)
		c.wantCounter(clients, key, want)
	}
	for i := range clients {
		for _, first := range []string{"set", "add", "delete"} {
			for _, second := range []string{"set", "add", "delete"} {
				write(clients[i], first)
				write(clients[1-i], second)
			}
		}
	}
}

// numRacedCounters is high enough that some of the sets do not read each other.
const numRacedCounters = 50

// raceSets sets new counters to 100 through two nodes at once.
func (c counterCluster) raceSets(prefix string) {
	clients := []*client.Client{c.through(0), c.through(1)}
	for i := range numRacedCounters {
		var sets sync.WaitGroup
		for _, cl := range clients {
			sets.Go(func() {
				if _, err := cl.Put(c.t.Context(), counterBucket, client.NewKey(prefix, fmt.Sprint(i)), []byte("100")); err != nil {
					c.t.Error(err)
				}
			})
		}
		sets.Wait()
	}
	c.wantRacedCounters(prefix)
}

func (c counterCluster) wantRacedCounters(prefix string) {
	clients := []*client.Client{c.through(0), c.through(1), c.through(2)}
	for i := range numRacedCounters {
		c.wantCounter(clients, client.NewKey(prefix, fmt.Sprint(i)), 100)
	}
}

func (c counterCluster) wantCounter(clients []*client.Client, key client.Key, want int64) {
	c.t.Helper()
	for i, cl := range clients {
		if got, err := cl.Counter(counterBucket, key).Value(c.t.Context(), client.R(client.All)); err != nil || got != want {
			c.t.Fatalf("client %d reads %d (%v) from %s, want %d", i, got, err, key, want)
		}
	}
}
