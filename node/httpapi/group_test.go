package httpapi

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
)

// metricSum returns the sum of a metric over all nodes and labels.
func (c *apiCaller) metricSum(name string) (sum int) {
	for i := range c.cluster.Size() {
		resp := must(c.cluster.HTTPClient().Get("http://" + c.cluster.HTTPAddr(i) + "/metrics"))
		page := must(io.ReadAll(resp.Body))
		_ = resp.Body.Close()
		for line := range strings.Lines(string(page)) {
			if strings.HasPrefix(line, name) {
				fields := strings.Fields(line)
				sum += must(strconv.Atoi(fields[len(fields)-1]))
			}
		}
	}
	return sum
}

// putTogether concurrently writes n new items, which the first node either owns or does not own. It returns
// their keys, which are also their values.
func (c *apiCaller) putTogether(bucket string, n int, owned bool) (keys []string) {
	for len(keys) < n {
		key := rand.Text()
		if owners, _ := c.cluster.Owners(bucket, []byte(key)); slices.Contains(owners, 0) == owned {
			keys = append(keys, key)
		}
	}
	client, errs := c.cluster.HTTPClient(), make([]error, n)
	var puts sync.WaitGroup
	for i, key := range keys {
		puts.Go(func() {
			url := fmt.Sprintf("http://%s/v1/buckets/%s/items/%s", c.addr, bucket, key)
			resp, err := client.Do(must(http.NewRequestWithContext(c.Context(), http.MethodPut, url, strings.NewReader(key))))
			if errs[i] = err; err != nil {
				return
			}
			defer func() { _ = resp.Body.Close() }()
			if resp.StatusCode != http.StatusOK {
				errs[i] = fmt.Errorf("%s: %s", resp.Status, must(io.ReadAll(resp.Body)))
			}
		})
	}
	puts.Wait()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
	return keys
}

// newTickingAPI starts requests at whole ticks. In fake time, they would otherwise never arrive together.
func newTickingAPI(backend *node.APIBackend) http.Handler {
	const tick = 10 * time.Millisecond
	api := New(backend)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(time.Until(time.Now().Truncate(tick).Add(tick)))
		api.ServeHTTP(w, r)
	})
}

// Concurrent puts form groups, on the node that receives them or on the owners to which it forwards them.
func TestConcurrentPutsAreGrouped(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 5, API: newTickingAPI, MemoryLimit: 1 << 30}), nil)
		const n, maxAttempts = 32, 50
		for _, policy := range []string{"siblings", "lww"} {
			c.do("PUT "+policy, `{"conflict":"`+policy+`"}`).want(201)
			numWrites := 0
			for _, owned := range []bool{true, false} {
				before := c.metricSum("starling_grouped_writes_total")
				// Whether a group forms depends on goroutine scheduling.
				for attempt := 0; c.metricSum("starling_grouped_writes_total") == before; attempt++ {
					if attempt == maxAttempts {
						t.Fatalf("bucket %s, owned: %t: no group formed in %d attempts", policy, owned, attempt)
					}
					numWrites += n
					for _, key := range c.putTogether(policy, n, owned) {
						if got := c.do("GET "+policy+"/items/"+key, "").want(200); got.body != key {
							t.Errorf("item %s has the value %s", key, got.body)
						}
					}
				}
			}
			if got := c.metricSum(`starling_bucket_requests_total{bucket="` + policy + `"}`); got != 2*numWrites {
				t.Errorf("bucket %s counts %d requests, want %d writes and as many reads", policy, got, numWrites)
			}
		}
	})
}
