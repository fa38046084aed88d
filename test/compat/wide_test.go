//go:build unix

package compat

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// Clients up to release 0.5 cannot decode a placement of nine replicas. They must still get its quorums, and
// keep coordinating the reads of other buckets.
func TestOldClientsWithNineReplicas(t *testing.T) {
	long.Test(t)
	useNineReplicas(t, release.Fifth)
}

func TestOldClientsWithNineReplicasOtherReleases(t *testing.T) {
	long.Test(t)
	for _, r := range release.All {
		if r != release.Fifth {
			t.Run(r.Name, func(t *testing.T) { useNineReplicas(t, r) })
		}
	}
}

func useNineReplicas(t *testing.T, r release.Release) {
	earlierLoads(t, r) // exports the sources
	program := filepath.Join(t.TempDir(), "quorums")
	if err := proctest.Build(sourcesDir(r), "test/compat/quorums", program); err != nil {
		t.Fatal(err)
	}
	c := testcluster.New(t, testcluster.Options{
		Nodes: 9, IgnoreUnrelatedGoroutines: true,
		Configure: func(i int, cfg *config.Config) { cfg.Zone, cfg.Partitions = fmt.Sprintf("dc%d/%d", i/3, i), 16 },
	})
	db, nine := c.Client(), client.Datacenters{"dc0": 3, "dc1": 3, "dc2": 3}
	cmd := exec.CommandContext(t.Context(), program, c.ClientAddr(0))
	for _, b := range []client.Bucket{
		{Name: "plain", N: 3, W: client.All},
		{Name: "quorum", Datacenters: nine},
		{Name: "linear", Datacenters: nine, Conflict: client.ConflictLinearizable},
		// With a lower W, a read could repair a replica, and would then report only those that hold the result.
		{Name: "eight", Datacenters: nine, R: client.Replicas(8), W: client.Replicas(9)},
		{Name: "local", Datacenters: nine, R: client.LocalQuorum, W: client.All},
	} {
		if _, _, err := db.CreateBucket(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		cmd.Args = append(cmd.Args, b.Name)
	}
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s", out)
	var got map[string]struct{ MinReplicas, DirectReads int }
	if err := json.Unmarshal(out, &got); err != nil {
		t.Fatal(err)
	}
	for bucket, want := range map[string]int{"plain": 2, "quorum": 5, "linear": 5, "eight": 8, "local": 2} {
		if n := got[bucket].MinReplicas; n < want {
			t.Errorf("a request to bucket %s used %d replicas, want %d", bucket, n, want)
		}
	}
	if n := got["plain"].DirectReads; n < 60 && r != release.First {
		t.Errorf("the client coordinated %d of 100 reads of the plain bucket, want most", n)
	}
}
