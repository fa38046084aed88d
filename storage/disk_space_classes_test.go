package storage

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// setFreeEighths leaves slightly more than the given eighths of the reserve free.
func (s *testStore) setFreeEighths(mem *vfs.MemFS, eighths uint64) {
	setFreeDiskBytes(mem, testDiskReserve/8*eighths+1<<20)
	s.engine.space.tick()
}

// Each write must succeed down to its floor, and have no effect below it.
func TestWriteClassFloors(t *testing.T) {
	large := strings.Repeat("x", 2*defaultMinSummarizedBytes)
	type write func(s *testStore, k Key) error
	merge := func(class WriteClass, value string) write {
		return func(s *testStore, k Key) error {
			m := MergeRequest{Key: k, Policy: causal.LastWriteWins, State: s.remoteState(t, value), Class: class}
			m.NewWriteTimestamp = m.State.MaxHLC() // permits the use of a summary
			return s.Merge(t.Context(), []MergeRequest{m})[0]
		}
	}
	put := func(value string, edit func(*PutRequest)) write {
		return func(s *testStore, k Key) error {
			p := PutRequest{Key: k, Policy: causal.LastWriteWins, Write: s.newWrite(value)}
			edit(&p)
			_, _, err := s.Put(t.Context(), p)
			return err
		}
	}
	plain := func(*PutRequest) {}
	tombstone := func(p *PutRequest) { p.Write.Tombstone = true }
	touch := func(p *PutRequest) { p.TTLUpdate, p.Write.TTL = &causal.TTLUpdate{TouchOnly: true}, time.Hour }
	mem := vfs.NewMem()
	s := openWithDiskReserve(t, mem)
	for i, c := range []struct {
		name    string
		stored  string
		write   write
		eighths uint64
	}{
		{"deferrable merge", "", merge(ClassDeferrable, "x"), 12},
		{"growing merge", "x", merge(ClassGrowing, "xx"), 8},
		{"new empty value", "", merge(ClassGrowing, ""), 8},
		{"put of equal size", "x", put("y", plain), 8},
		{"recovery merge", "x", merge(ClassRecovery, "xx"), 4},
		{"merge of equal size", "x", merge(ClassDeferrable, "y"), 4},
		{"delete of an absent item", "", put("", tombstone), 4},
		{"delete", "x", put("", tombstone), 2},
		{"delete of a large item", large, put("", tombstone), 2},
		{"smaller put", large, put(large[1:], plain), 2},
		{"smaller merge", large, merge(ClassGrowing, large[1:]), 2},
		{"shorter TTL", "x", put("", touch), 2},
	} {
		k := testKey(fmt.Sprint(i), "")
		s.setFreeEighths(mem, 100)
		if c.stored != "" {
			must(t, put(c.stored, plain)(s, k))
		}
		before := s.get(t, k).Digest()
		s.setFreeEighths(mem, c.eighths-1)
		if err := c.write(s, k); !errors.Is(err, ErrDiskFull) || s.get(t, k).Digest() != before {
			t.Errorf("%s below its floor: %v", c.name, err)
		}
		s.setFreeEighths(mem, 100)
		s.setFreeEighths(mem, c.eighths)
		if err := c.write(s, k); err != nil || s.get(t, k).Digest() == before {
			t.Errorf("%s above its floor: %v", c.name, err)
		}
	}
}

func TestPutThatMustShrink(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.overwrite(t, k, "xx")
	for _, c := range []struct {
		value string
		want  error
	}{{"yy", ErrMustShrink}, {"y", nil}} {
		p := PutRequest{Key: k, Policy: causal.LastWriteWins, Write: s.newWrite(c.value), MustShrink: true}
		if _, _, err := s.Put(t.Context(), p); !errors.Is(err, c.want) {
			t.Errorf("put of %q: got %v, want %v", c.value, err, c.want)
		}
	}
	wantValues(t, s.get(t, k), "y")
}
