package backup

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// ErrExists is returned by Init if the location holds an archive with a different key.
var ErrExists = errors.New("an archive already exists")

// Init creates an archive and checks that it can be written, read and listed. If an archive with
// this key exists, Init leaves it unchanged and reports that it existed.
func Init(ctx context.Context, st *store.Store, key archive.Key, rand io.Reader) (existed bool, err error) {
	read := func(from, size int64) (io.ReadCloser, error) { return st.Read(ctx, archive.MarkerName, from, size) }
	if err = archive.CheckMarker(key, read); err == nil {
		return true, nil
	}
	if errors.Is(err, archive.ErrWrongKey) {
		return true, fmt.Errorf(
			"%s: %w and was created with a different key; use that key, or choose another location",
			st.Location, ErrExists)
	}
	if !errors.Is(err, store.ErrNotFound) {
		return false, err
	}
	object, size, err := key.NewMarker(rand)
	if err == nil {
		err = st.Create(ctx, archive.MarkerName, object, size)
	}
	if err == nil || errors.Is(err, store.ErrExists) { // a concurrent Init may have used another key
		err = archive.CheckMarker(key, read)
	}
	if err != nil {
		return false, err
	}
	for entry, err := range st.List(ctx, archive.MarkerName, "") {
		if err != nil || entry.Name == archive.MarkerName {
			return false, err
		}
	}
	return false, fmt.Errorf(
		"an object that was just written to %s is missing from the list of objects at that location", st.Location)
}
