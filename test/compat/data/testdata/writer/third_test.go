//go:build !release_3473b90 && !release_29c39ac

package writer

import (
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

var (
	stoppedCluster = testcluster.Options{
		SkipWaitReady: true, UnstartedNodes: []int{0, 1, 2, 3}, IgnoreUnrelatedGoroutines: true,
	}
	setClockOffset = (*testcluster.Cluster).SetClockOffset
)

// touch updates the TTLs of enough items that every node raises its directory format to 3.
func (w *writer) touch(bucket string) {
	w.t.Helper()
	for i := range 8 {
		partition := fmt.Sprint("touched ", i)
		w.put(bucket, partition, "", "there only because of the touch", client.TTL(century/100))
		if _, err := w.cl.Touch(w.t.Context(), bucket, client.NewKey(partition, ""), century); err != nil {
			w.t.Fatal(err)
		}
	}
}
