package backup

import (
	"context"
	"errors"
	"io"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// AllowsOverwrite reports whether a store lets Create replace an existing object. It finds out by
// creating the marker object, which identifies a new archive, a second time.
func AllowsOverwrite(ctx context.Context, st *store.Store, key archive.Key, rand io.Reader) (bool, error) {
	object, size, err := key.NewMarker(rand)
	if err == nil {
		err = st.Create(ctx, archive.MarkerName, object, size)
	}
	if errors.Is(err, store.ErrExists) {
		return false, nil
	}
	return err == nil, err
}
