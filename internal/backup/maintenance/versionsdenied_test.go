package maintenance

import (
	"bytes"
	"context"
	"io"
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/store"
)

// deniedVersions models credentials that may not read versions, and perhaps not list them either.
type deniedVersions struct {
	store.Versions
	mayList bool
}

func (d deniedVersions) List(ctx context.Context, prefix string) iter.Seq2[store.Version, error] {
	if d.mayList {
		return d.Versions.List(ctx, prefix)
	}
	return func(yield func(store.Version, error) bool) { yield(store.Version{}, store.ErrDenied) }
}

func (deniedVersions) Read(context.Context, string, string, int64, int64) (io.ReadCloser, error) {
	return nil, store.ErrDenied
}

// TestVersionsAreOptional checks that Verify and Copy need no permissions for versions, even if
// objects were uploaded twice or are corrupt.
func TestVersionsAreOptional(t *testing.T) {
	w, a := prunedVersionedArchive(t, 1)
	corrupt := false
	for name, content := range w.backend.contentsByName() {
		if !corrupt && strings.Contains(name, "/log/") {
			content, corrupt = "garbage", true
		}
		must(t, a.opts.Store.Replace(t.Context(), name, bytes.NewReader([]byte(content)), int64(len(content))))
	}
	want, err := w.openArchive(w.backend).Verify(t.Context(), clusterFolder, 1)
	must(t, err)
	versions := a.opts.Store.Versions
	for _, mayList := range []bool{false, true} {
		a.opts.Store.Versions = deniedVersions{versions, mayList}
		got, err := a.Verify(t.Context(), clusterFolder, 1)
		must(t, err)
		if !corrupt || len(got.Problems) != len(want.Problems) ||
			!slices.Equal(got.RestorableTimes, want.RestorableTimes) {
			t.Errorf("mayList=%v: %+v, but without versions %+v", mayList, got, want)
		}
		to, err := a.OpenCopyDestination(t.Context(), newFaultyStore().store())
		must(t, err)
		_, err = a.Copy(t.Context(), to, clusterFolder)
		must(t, err)
	}
}
