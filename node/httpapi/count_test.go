package httpapi

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/long"
)

// A count that runs out of time must say so, and its pages must add up.
func TestPartialCount(t *testing.T) {
	long.Test(t)
	cluster := testcluster.New(t, testcluster.Options{Nodes: 2, API: New})
	c := newCaller(t, cluster, nil)
	const batches, batchSize = 11, 1000 // more than one page
	for batch := range batches {
		var items []string
		for i := range batchSize {
			items = append(items, fmt.Sprintf(`{"partition_key":"k","sort_key":"%d-%d","value":""}`, batch, i))
		}
		c.do("POST default/batch/put?siblings=keep&timeout=1m", `{"items":[`+strings.Join(items, ",")+`]}`).want(200, "failed=0")
	}
	cluster.SetLinkDelay(0, 1, 200*time.Millisecond)
	var first response
	attempt := 0
	cluster.Eventually("a page takes more than half of the timeout, but not all of it", func() bool {
		timeout := time.Duration(300*math.Pow(1.5, float64(attempt%8))) * time.Millisecond
		attempt++
		first = c.do("GET default/count/k?r=all&timeout="+timeout.String(), "", acceptPartial...)
		return first.StatusCode == 200 && first.field("next_page_token") != ""
	})
	counted, _ := strconv.Atoi(first.want(200, "complete=false").field("count"))
	cluster.SetLinkDelay(0, 1, 0)
	c.do("GET default/count/k?r=all&timeout=1m&page_token="+first.field("next_page_token"), "").
		want(200, "complete=true", fmt.Sprint("count=", batches*batchSize-counted))
}
