package client_test

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
)

// numStoredItems is an item count that exceeds the server's default page size.
const numStoredItems = 1050

// fillPartition writes items with sort keys 0000 to 1049 under one partition key.
func fillPartition(t *testing.T, c *client.Client) {
	t.Helper()
	items := make([]client.PutItem, numStoredItems)
	for i := range items {
		items[i] = client.PutItem{Key: client.NewKey("p", fmt.Sprintf("%04d", i)), Value: fmt.Append(nil, i)}
	}
	for _, o := range c.BatchPut(t.Context(), bucket, items) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
	}
}

func TestQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		fillPartition(t, c)
		tests := []struct {
			name        string
			r           client.Range
			first, last string
			n           int
		}{
			{"all", client.Range{}, "0000", "1049", numStoredItems},
			{"bounds", client.Range{From: []byte("0100"), To: []byte("0299")}, "0100", "0299", 200},
			{"reverse", client.Range{To: []byte("0299"), Reverse: true}, "0299", "0000", 300},
			{"limit over pages", client.Range{Limit: 250}, "0000", "0249", 250},
			{"limit above what servers take", client.Range{Limit: 100_000}, "0000", "1049", numStoredItems},
			{"no limit", client.Range{Limit: -1}, "0000", "1049", numStoredItems},
			{"limit of a page", client.Range{Limit: 100}, "0000", "0099", 100},
			{"empty bounds", client.Range{From: []byte{}}, "0000", "1049", numStoredItems},
			{"nothing", client.Range{From: []byte("9")}, "", "", 0},
		}
		for _, test := range tests {
			var got []string
			for item, err := range client.Items(c.Query(t.Context(), bucket, []byte("p"), test.r)) {
				if err != nil {
					t.Fatalf("%s: %v", test.name, err)
				}
				got = append(got, string(item.Key.Sort))
			}
			if len(got) != test.n || test.n > 0 && (got[0] != test.first || got[test.n-1] != test.last) {
				t.Errorf("%s: %d items: %v", test.name, len(got), got)
			}
		}
	})
}

func TestQueryResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		fillPartition(t, c)
		var token []byte
		seen := 0
		for page, err := range c.Query(t.Context(), bucket, []byte("p"), client.Range{}) {
			if err != nil {
				t.Fatal(err)
			}
			seen += len(page.Items)
			token = page.Resume
			break
		}
		for page, err := range c.Query(t.Context(), bucket, []byte("p"), client.Range{Resume: token}) {
			if err != nil {
				t.Fatal(err)
			}
			seen += len(page.Items)
		}
		if seen != numStoredItems {
			t.Fatalf("%d items", seen)
		}
	})
}

func TestScanSurvivesBrokenStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		fillPartition(t, c)
		var pages atomic.Int32
		cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
			// Let two pages through between failures, because the first page of a resumed scan may
			// repeat an empty page and make no progress.
			if method == "Scan" && pages.Add(1)%3 == 0 {
				return status.Error(codes.Unavailable, "the node is gone")
			}
			return nil
		})
		seen := make(map[string]bool)
		for page, err := range c.Scan(t.Context(), bucket, client.ScanOptions{}) {
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range page.Items {
				if seen[string(item.Key.Sort)] {
					t.Fatalf("%s comes twice", item.Key)
				}
				seen[string(item.Key.Sort)] = true
			}
		}
		if len(seen) != numStoredItems || pages.Load() < 3 {
			t.Fatalf("%d items on %d pages", len(seen), pages.Load())
		}
	})
}

func TestScanLimitAndResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		fillPartition(t, c)
		count := func(o client.ScanOptions) (n int, token []byte) {
			for page, err := range c.Scan(t.Context(), bucket, o) {
				if err != nil {
					t.Fatal(err)
				}
				n += len(page.Items)
				token = page.Resume
			}
			return n, token
		}
		n, token := count(client.ScanOptions{Limit: 120})
		if n != 120 {
			t.Fatalf("%d items", n)
		}
		if n, _ = count(client.ScanOptions{Resume: token}); n != numStoredItems-120 {
			t.Fatalf("%d items after the resume token", n)
		}
		n, token = 0, nil
		for calls := 0; calls == 0 || token != nil; calls++ { // one page per call
			from := token
			token = nil
			for page, err := range c.Scan(t.Context(), bucket, client.ScanOptions{Resume: from}) {
				if err != nil || bytes.Equal(page.Resume, from) {
					t.Fatalf("call %d gets no further than the one before: %v", calls, err)
				}
				n, token = n+len(page.Items), page.Resume
				break
			}
		}
		if n != numStoredItems {
			t.Errorf("%d items, page by page", n)
		}
		for _, err := range c.Scan(t.Context(), "absent", client.ScanOptions{}) {
			if err == nil {
				t.Fatal("an unknown bucket can be scanned")
			}
		}
	})
}

// Breaking out of a scan must not leak goroutines. TestMain checks this with goleak.
func TestScanEarlyBreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		fillPartition(t, c)
		for range c.Scan(t.Context(), bucket, client.ScanOptions{}) {
			break
		}
	})
}
