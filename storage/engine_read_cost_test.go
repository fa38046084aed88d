package storage

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestReadCountersIncludeSkippedKeys(t *testing.T) {
	const keys, valueBytes = 100, 50
	s := openTestStore(t, vfs.NewMem())
	db := dbOf(s.engine)
	for i := range byte(keys) {
		key := []byte{0xfe, i}
		err := errors.Join(db.Set(key, make([]byte, valueBytes), pebble.NoSync), db.Delete(key, pebble.NoSync))
		if err != nil {
			t.Fatal(err)
		}
	}
	before := s.Metrics()
	if found, err := s.engine.hasKeys([]byte{0xfe}, []byte{0xff}); found || err != nil {
		t.Fatalf("hasKeys = %v, %v; want no keys", found, err)
	}
	after := s.Metrics()
	if got := after.RecordsExamined - before.RecordsExamined; got < 2*keys {
		t.Errorf("examined %d records, want %d values and as many deletions", got, keys)
	}
	if got := after.BytesRead - before.BytesRead; got < keys*valueBytes {
		t.Errorf("read %d bytes, want at least %d", got, keys*valueBytes)
	}
}
