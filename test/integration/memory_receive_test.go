package integration

import (
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestStalledCallYieldsItsMemory(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, MemoryLimit: tinyMemoryLimit})
		transport := c.HTTPTransport()
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
		defer transport.CloseIdleConnections()
		var calls sync.WaitGroup
		defer calls.Wait()
		for method, wantCode := range map[string]string{pb.KV_Put_FullMethodName: "8", pb.KV_Session_FullMethodName: "14"} {
			body, sender := io.Pipe()
			defer sender.Close()
			request, err := http.NewRequest("POST", "http://"+c.Node(0).Addrs().Client+method, body)
			must(t, err)
			request.Header = http.Header{"Content-Type": {"application/grpc"}, "Grpc-Timeout": {"2M"}}
			calls.Go(func() {
				reply, err := transport.RoundTrip(request)
				if err != nil {
					t.Errorf("%s: %v", method, err)
					return
				}
				defer reply.Body.Close()
				if got := reply.Header.Get("Grpc-Status"); got != wantCode {
					t.Errorf("%s ended with the code %s, want %s", method, got, wantCode)
				}
			})
			// Flow control lets this much through only after the node has reserved memory.
			start := make([]byte, 4<<20)
			binary.BigEndian.PutUint32(start[1:], 16<<20)
			_, err = sender.Write(start)
			must(t, err)
			c.put(0, &pb.PutRequest{Key: key("large", ""), Value: make([]byte, 2<<20)})
			calls.Wait()
		}
	})
}

// The quota for one item is the whole pool, so a watch that reserved twice would wait for itself.
func TestWatchReadsLargeItemsWithinOneQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, MemoryLimit: tinyMemoryLimit, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		cl := c.Client()
		_, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "linear", Conflict: client.ConflictLinearizable})
		must(t, err)
		items := map[string]string{"a": strings.Repeat("a", 3<<20), "b": "small", "c": strings.Repeat("c", 4<<20)}
		for _, bucket := range []string{"default", "linear"} {
			w := c.startWatch(cl, bucket, client.WatchOptions{})
			start := time.Now()
			for k, value := range items {
				_, err := cl.Set(t.Context(), bucket, client.NewKey(k, ""), []byte(value), client.Timeout(callTimeout))
				must(t, err)
			}
			w.waitCheckpointAfter(time.Now())
			page, err := hooks(c.Node(0)).ReadFirstChanges(bucket, start, 1)
			if len(page.GetItems()) > 0 || page.GetNextItemBytes() == 0 {
				t.Errorf("a page with a size limit has %d items, and the error %v; want only a size", len(page.GetItems()), err)
			}
			for k, value := range items {
				if w.values()[k] != value {
					t.Errorf("the watch of bucket %s lacks item %s", bucket, k)
				}
			}
		}
		hooks(c.Node(0)).ExhaustMemoryQuota(t)() // fails if a watch leaked its quota
	})
}
