package history

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// sealedItem returns an object that contains one item.
func sealedItem(t *testing.T, name string) []byte {
	t.Helper()
	var blocks bytes.Buffer
	var p archive.BlockWriter
	must(t, errors.Join(p.Begin(&blocks), p.Add(archive.Item{Bucket: 1, Key: []byte("key"), State: []byte("state")}), p.End()))
	r, _, err := testKey.Seal(name, rand.Reader, []byte("about"), archive.Blocks{Sizes: p.BlockSizes, Data: &blocks})
	must(t, err)
	b, err := io.ReadAll(r)
	must(t, err)
	return b
}

func readStates(ctx context.Context, s *store.Store, name string) (states []string, err error) {
	o, err := Open(ctx, s, testKey, name)
	if err != nil {
		return nil, err
	}
	for item, err := range o.Items(0, o.NumBlocks()) {
		if err != nil {
			return nil, err
		}
		states = append(states, string(item.State))
	}
	return states, nil
}

func TestOpenFallsBackToOlderVersions(t *testing.T) {
	good := sealedItem(t, "log/1")
	flipped := slices.Clone(good)
	flipped[len(flipped)-1] ^= 1
	for what, newest := range map[string][]byte{"empty": {}, "truncated": good[:len(good)-1], "flipped": flipped, "deleted": nil} {
		place := memarchive.New()
		s := memarchive.NewVersioned(place.Store()).Store()
		for _, b := range [][]byte{good, []byte("garbage"), newest} {
			must(t, s.Replace(t.Context(), "log/1", bytes.NewReader(b), int64(len(b))))
		}
		if newest == nil {
			must(t, s.Delete(t.Context(), "log/1"))
		}
		if got, err := readStates(t.Context(), s, "log/1"); err != nil || !slices.Equal(got, []string{"state"}) {
			t.Errorf("%s: %q, %v", what, got, err)
		}
		// A transient failure to list versions must not be reported as a damaged or missing object.
		// If listing is denied, the error from the current version is final.
		for failure, isFinal := range map[error]bool{errors.New("connection reset"): false, store.ErrDenied: true} {
			place.SetFailureHook(func(operation, _ string) error {
				return map[string]error{"list": failure}[operation]
			})
			if _, err := readStates(t.Context(), s, "log/1"); err == nil || (isDamaged(err) || errors.Is(err, store.ErrNotFound)) != isFinal {
				t.Errorf("%s, when listing fails with %q: %v", what, failure, err)
			}
		}
	}
}

func TestWriteNote(t *testing.T) {
	s := memarchive.NewVersioned(memarchive.New().Store()).Store()
	write := func(about string) error {
		return WriteNote(t.Context(), s, testKey, rand.Reader, "note/a", []byte(about))
	}
	must(t, errors.Join(write("one"), write("one")))
	if err := write("two"); !errors.Is(err, ErrNameTaken) {
		t.Errorf("other content under the same name: %v", err)
	}
	must(t, s.Delete(t.Context(), "note/a"))
	if _, err := Open(t.Context(), s, testKey, "note/a"); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("a deleted note: %v", err)
	}
}
