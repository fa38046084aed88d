//go:build unix

package compat

import (
	"bytes"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/documents"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// TestCompressionInMixedCluster replicates documents between two datacenters of one node each. Frames
// stay plain while one node runs 0.4, whichever node connects, and are compressed after its upgrade.
func TestCompressionInMixedCluster(t *testing.T) {
	long.Test(t)
	t.Parallel()
	earlier := earlierRelease(t, release.Fourth)
	c := proctest.New(t, proctest.Options{
		Name: "wan", Nodes: 1, Binary: earlier.starling, Args: []string{"--zone", "eu/1"},
	})
	current, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	remote, err := c.NewServer("n2", "--zone", "us/1", "--auto-join", "on", "--peer-compression", "on")
	if err != nil {
		t.Fatal(err)
	}
	remote.Binary = current
	c.Servers = append(c.Servers, remote)
	c.Restart(1)
	c.WaitReady()

	g := documents.New(1)
	replicateDocuments(t, c, g)
	if saved := bytesSaved(t, remote); saved != 0 {
		t.Errorf("compression saved %.0f bytes on connections to release 0.4", saved)
	}
	c.Terminate(proctest.WaitTimeout, 0)
	c.Node(0).Binary, c.Node(0).Args = current, append(c.Node(0).Args, "--peer-compression", "on")
	c.Restart(0)
	c.WaitReady()
	replicateDocuments(t, c, g)
	for _, n := range c.Servers {
		if bytesSaved(t, n) == 0 {
			t.Errorf("%s compressed nothing after the upgrade", n.Name)
		}
	}
}

// replicateDocuments writes documents to both nodes and reads them from both. The keys are random, so
// each node coordinates some of them.
func replicateDocuments(t *testing.T, c *proctest.Cluster, g *documents.Generator) {
	t.Helper()
	cl, both := c.Client(), client.Replicas(2)
	var err error
	c.Within(proctest.WaitTimeout, "both nodes accept writes", func() bool {
		if _, _, err = cl.CreateBucket(t.Context(), client.Bucket{Name: "documents", N: 2}); err == nil {
			_, err = cl.Put(t.Context(), "documents", client.NewKey(g.UUID(), ""), g.Next(), client.W(both), client.Strict())
		}
		return err == nil
	}, func() string { return err.Error() })
	for range 50 {
		key, doc := client.NewKey(g.UUID(), ""), g.Next()
		if _, err := cl.Put(t.Context(), "documents", key, doc, client.W(both), client.Strict()); err != nil {
			t.Fatal(err)
		}
		got, err := cl.Get(t.Context(), "documents", key, client.R(both), client.Strict())
		if err != nil || len(got.Versions) != 1 || !bytes.Equal(got.Versions[0].Value, doc) {
			t.Fatalf("get %s: %v, error %v", key.Partition, got, err)
		}
	}
}

func bytesSaved(t *testing.T, n *proctest.Node) float64 {
	t.Helper()
	m, err := probe.Metrics(t.Context(), n)
	saved, found := m[`starling_peer_compression_saved_bytes_total{stream="requests"}`]
	if !found {
		t.Fatalf("%s does not report the bytes saved: %v", n.Name, err)
	}
	return saved
}
