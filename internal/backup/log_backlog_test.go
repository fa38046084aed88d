package backup

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
)

// TestLongBacklogIsSplit checks that an upload batch is limited in files as well as bytes. A node
// that writes little during a long archive outage spools many small files. In one batch, they could
// exceed the maximum header size, and no upload would succeed again.
func TestLongBacklogIsSplit(t *testing.T) {
	second := func(n int) causal.HLC { return causal.NewHLC(int64(1_000_000+n*1000), 0).Boundary() }
	s, err := spool.Open(spool.Options{FS: vfs.NewMem(), Dir: "spool", MaxPendingBytes: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	for n := range maxObjectFiles + 1 {
		segment := archive.Segment{From: second(n), End: second(n + 1)}
		_, err := s.Write(segment, func(add func(archive.Item) error, _ func() error) error {
			return add(archive.Item{Bucket: 1, Key: []byte("key")})
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	a := serviceWithoutArchive(t, new(time.Time)).Archiver
	a.spool, a.ledger, a.started, a.spooledUntil = s, newProgressLedger(a.opts.Self, 1), true, second(maxObjectFiles+1)
	if b := a.nextBatch(false); len(b.files) != maxObjectFiles || b.archivedUntil != second(maxObjectFiles) {
		t.Errorf("the batch has %d files up to %v, want %d up to %v",
			len(b.files), b.archivedUntil, maxObjectFiles, second(maxObjectFiles))
	}

	// The files of a takeover can end after this node's own writes.
	a.inFlightBatch, a.spooledUntil = nil, second(5)
	if b := a.nextBatch(false); b.archivedUntil != a.spooledUntil {
		t.Errorf("the batch archives up to %v, but the node has spooled up to %v", b.archivedUntil, a.spooledUntil)
	}

	// At worst, each file has a block and a header entry for each lane.
	const entries = maxObjectFiles * archive.NumLanes
	header := archive.LogHeader{Segments: make([]archive.Segment, entries)}.Append(nil)
	blocks := archive.Blocks{Sizes: slices.Repeat([]int{archive.BlockSize}, entries)}
	if _, _, err := (archive.Key{}).Seal("name", rand.Reader, header, blocks); err != nil {
		t.Error(err)
	}
}
