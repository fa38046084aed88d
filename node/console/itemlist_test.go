package console_test

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/test/fake/manynodes"
)

// endlessCluster has a scan that returns a page every 900 ms. Its tests use a fake clock.
type endlessCluster struct {
	*manynodes.Cluster
	page     func(n int) (client.Page, error) // n counts from 1
	numScans atomic.Int32
}

func (c *endlessCluster) Scan(
	ctx context.Context, _ string, _ client.ScanOptions, _ ...client.CallOption,
) iter.Seq2[client.Page, error] {
	c.numScans.Add(1)
	return func(yield func(client.Page, error) bool) {
		for n := 1; ; n++ {
			select {
			case <-ctx.Done():
				yield(client.Page{}, ctx.Err())
				return
			case <-time.After(900 * time.Millisecond):
			}
			if !yield(c.page(n)) {
				return
			}
		}
	}
}

func (c *endlessCluster) newConsole(t *testing.T) http.Handler {
	c.Cluster = newFakeCluster(t, 5, 16)
	o := c.ConsoleOptions()
	o.Cluster = c
	o.Now = time.Now
	return console.New(o)
}

func advancingPage(n int) (client.Page, error) {
	return client.Page{Resume: []byte{byte(n)}, Progress: float64(n) / 100}, nil
}

func TestSlowScanEnds(t *testing.T) {
	for name, c := range map[string]struct {
		page func(int) (client.Page, error)
		want []string
	}{
		"advancing": {advancingPage, []string{"No items were found yet", "covered 3.0%", "after=Aw&"}},
		"advancing late": {
			func(n int) (client.Page, error) { return advancingPage(n / 7) },
			[]string{"covered 1.0%", "after=AQ&"},
		},
		"not advancing": {
			func(int) (client.Page, error) { return advancingPage(0) },
			[]string{"within 10s", "starling scan", "!Next page", "!items were found"},
		},
		"failing": {
			func(n int) (client.Page, error) {
				if n > 1 {
					return client.Page{}, errors.New("no quorum")
				}
				return client.Page{Items: []client.Item{{Key: client.NewKey("ann", "")}}, Resume: []byte{1}}, nil
			},
			[]string{"no quorum", ">ann<", "after=AQ&"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := &endlessCluster{page: c.page}
				checkPageText(t, cluster.newConsole(t), "/items?prefix=a&after=AA&"+fakeBucket, c.want...)
			})
		})
	}
}

func TestConcurrentScansAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &endlessCluster{page: advancingPage}
		h := cluster.newConsole(t)
		var requests sync.WaitGroup
		for range 6 {
			requests.Go(func() { checkPageText(t, h, "/items?"+fakeBucket, "Next page") })
		}
		synctest.Wait()
		if n := cluster.numScans.Load(); n != 4 {
			t.Errorf("%d scans are running, want 4", n)
		}
		requests.Wait()
	})
}
