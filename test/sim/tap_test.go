package sim

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"

	"github.com/starling-db/starling/internal/testcluster/bubble"
)

// A tap sees the requests in compressed frames, and can fail them.
func TestTapDecodesCompressedFrames(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var numSeen atomic.Int64
		var action atomic.Int64
		value := bytes.Repeat([]byte("compressible "), 100)
		r := newScriptedClusterOfSize(t, 3, 0, func(m message) tapAction {
			hasValue := func(state []byte) bool { return bytes.Contains(state, value) }
			if !m.compressed || !slices.ContainsFunc(m.singleWriteStates(), hasValue) {
				return deliver
			}
			numSeen.Add(1)
			return tapAction(action.Load())
		}, func(c *cluster) {
			for i, m := range c.members {
				m.cfg.Zone = regionName(i) + "/1"
			}
		})
		put := func(i int) error {
			_, err := r.c.kv(0).Put(t.Context(), &pb.PutRequest{
				Bucket: "default", Key: &pb.ItemKey{PartitionKey: fmt.Append(nil, i)}, Value: value,
				Options: &pb.WriteOptions{W: replicaCountLevel(3)},
			})
			return err
		}
		const puts = 5
		for i := range puts {
			r.must(put(i))
		}
		if numSeen.Load() != 2*puts {
			t.Errorf("the tap saw %d compressed writes, want %d", numSeen.Load(), 2*puts)
		}
		action.Store(int64(failRequest))
		if put(puts) == nil {
			t.Error("a put succeeded although the tap failed its writes")
		}
	})
}
