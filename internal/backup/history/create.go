package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// ErrNameTaken means that an object could not be written because its name belongs to an object with
// different or damaged content.
var ErrNameTaken = errors.New("the archive already contains a different object with that name")

// CheckExistingMatches is called after a write has failed with store.ErrExists. It returns nil if
// the existing object has the given header payload and block sizes. That happens when an earlier
// attempt succeeded but its response was lost. Otherwise the caller's data is not in the archive,
// and the error matches ErrNameTaken.
func CheckExistingMatches(
	ctx context.Context, s *store.Store, k archive.Key, name string, payload []byte, sizes []int,
) error {
	current := *s
	// Read only the object's current version. In a versioned store, a match in an older version
	// does not count, because older versions expire.
	current.Versions = nil
	existing, err := Open(ctx, &current, k, name)
	switch {
	case err != nil && !isDamaged(err), IsCold(err):
		return err
	case err != nil || !bytes.Equal(existing.HeaderPayload, payload) || !slices.Equal(existing.BlockSizes(), sizes):
		return fmt.Errorf("failed to write %s: %w", name, ErrNameTaken)
	}
	return nil
}

// WriteNote writes a note, which is an archive object that consists only of a header with the given
// payload. Writing the same note again succeeds.
func WriteNote(ctx context.Context, s *store.Store, k archive.Key, rand io.Reader, name string, payload []byte) error {
	sealed, size, err := k.Seal(name, rand, payload, archive.Blocks{})
	if err != nil {
		return err
	}
	if err = s.Create(ctx, name, sealed, size); errors.Is(err, store.ErrExists) {
		return CheckExistingMatches(ctx, s, k, name, payload, nil)
	}
	return err
}
