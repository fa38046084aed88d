package backup

import (
	"context"
	"errors"
	"io"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// AllowsOverwrite reports whether a store lets Create replace an existing object. It tests this by
// creating the archive's marker object (see archive.MarkerName) a second time. It is meant for a
// newly created archive.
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
