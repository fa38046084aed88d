package restore

import (
	"bytes"
	"testing"

	"github.com/starling-db/starling/causal"
)

func FuzzRestoredBuckets(f *testing.F) {
	f.Add(encodeRestoredBuckets(nil))
	f.Add(encodeRestoredBuckets(map[uint64]causal.HLC{7: 1, 3: 2}))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, record []byte) {
		startTimes, err := decodeRestoredBuckets(record)
		if again := encodeRestoredBuckets(startTimes); err == nil && !bytes.Equal(again, record) {
			t.Errorf("%x decodes to %v, which encodes to %x", record, startTimes, again)
		}
	})
}
