package integration

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/documents"
)

// meterLink returns a function that reports the bytes that have crossed between two groups of nodes
// since its last call. It counts both directions, and includes gossip.
func (c *cluster) meterLink(a, b []int) func() int {
	out, back := c.LimitBandwidth(a, b, 100<<20)
	var last int64
	return func() int {
		before := last
		last = out.BytesSent() + back.BytesSent()
		return int(last - before)
	}
}

// putDocuments writes documents through the first node, one at a time, and returns their total size.
// It adds the size of each to sizes, by key.
func (c *cluster) putDocuments(g *documents.Generator, count int, w *pb.Consistency, sizes map[string]int) (size int) {
	for range count {
		id, doc := g.UUID(), g.Next()
		c.put(0, &pb.PutRequest{Bucket: "default", Key: key(id, ""), Value: doc, Options: &pb.WriteOptions{W: w}})
		sizes[id] = len(doc)
		size += len(doc)
		time.Sleep(20 * time.Millisecond)
	}
	return size
}

func (c *cluster) bytesSavedByCompression() float64 {
	return c.metricSum(`peer_compression_saved_bytes_total{stream="requests"}`) +
		c.metricSum(`peer_compression_saved_bytes_total{stream="bulk"}`)
}

// JSON documents cross the WAN in at most 60% of their size, including keys, headers and replies.
func TestDocumentsAreCompressedBetweenDatacenters(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 2, SpareNodes: 1, Configure: func(i int, c *config.Config) {
			c.Zone = []string{"eu/1", "us/1", "asia/1"}[i]
			c.PeerCompression = true
			c.RepairInterval = 0 // so that only hints deliver the missed writes
		}})
		const count = 400
		g, sizes := documents.New(1), map[string]int{}
		check := func(what string, sent, payload int) {
			t.Helper()
			t.Logf("%s: %d bytes for %d bytes of documents (%d%%)", what, sent, payload, 100*sent/payload)
			if sent > payload*60/100 || sent < payload/5 {
				t.Errorf("%s: want 20%% to 60%%", what)
			}
		}

		crossed := c.meterLink([]int{0}, []int{1})
		written := c.putDocuments(g, count, consistencyReplicas(2), sizes)
		check("single puts", crossed(), written)
		if saved := c.bytesSavedByCompression(); saved < float64(written)*0.4 {
			t.Errorf("the metric reports %.0f bytes saved", saved)
		}

		c.Stop(1)
		hinted := c.putDocuments(g, count, consistencyReplicas(1), sizes)
		c.Eventually("all hints are stored", func() bool { return c.pendingHints(0) == count })
		crossed()
		c.Start(1)
		c.Eventually("the hints are delivered", func() bool { return c.pendingHints(0) == 0 })
		check("hints", crossed(), hinted)

		c.startSpareNodes(2)
		crossed = c.meterLink([]int{0, 1}, []int{2})
		c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 2))
		sent, streamed := crossed(), 0
		for id, size := range sizes {
			if owners, _ := c.Owners("default", []byte(id)); slices.Contains(owners, 2) {
				streamed += size
			}
		}
		check("streaming", sent, streamed)
	})
}

func TestTrafficThatStaysUncompressed(t *testing.T) {
	for name, configure := range map[string]func(int, *config.Config){
		"within a datacenter": func(i int, c *config.Config) { c.Zone = []string{"eu/1", "eu/2"}[i] },
		"turned off on one node": func(i int, c *config.Config) {
			c.Zone, c.PeerCompression = []string{"eu/1", "us/1"}[i], i == 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 2, Configure: configure})
				crossed := c.meterLink([]int{0}, []int{1})
				written := c.putDocuments(documents.New(1), 20, consistencyReplicas(2), map[string]int{})
				if sent, saved := crossed(), c.bytesSavedByCompression(); sent < written || saved > 0 {
					t.Errorf("sent %d bytes for %d bytes of documents, and saved %.0f", sent, written, saved)
				}
			})
		})
	}
}
