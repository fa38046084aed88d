package restore

import (
	"context"
	"errors"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/security/auth"
)

// AccessCopies reads a cluster's access copies, the archived snapshots of its users and
// permissions.
type AccessCopies struct {
	store *store.Store         // the cluster's folder in the archive
	key   archive.Key          // the archive's encryption key
	Names archive.AccessCopies // object names of the copies, oldest first
}

// ListAccessCopies lists the archived copies of the users and permissions in a cluster's folder.
// The parameter recorded holds the names of the copies that the cluster metadata refers to. The
// result includes those names even if the objects are missing, so that a reader notices the loss.
func ListAccessCopies(
	ctx context.Context, st *store.Store, key archive.Key, recorded ...string,
) (*AccessCopies, error) {
	names := recorded
	for entry, err := range st.List(ctx, archive.AccessPrefix, "") {
		if err != nil {
			return nil, err
		}
		names = append(names, entry.Name)
	}
	return &AccessCopies{st, key, archive.ParseAccessCopies(names)}, nil
}

// Read fetches and decodes the copy at index i of Names.
func (c *AccessCopies) Read(ctx context.Context, i int) (auth.ArchiveCopy, error) {
	name := c.Names[i].String()
	o, err := history.Open(ctx, c.store, c.key, name)
	if err != nil {
		return auth.ArchiveCopy{}, err
	}
	contents, err := o.ReadAccess()
	if err != nil {
		return auth.ArchiveCopy{}, err
	}
	decoded, err := auth.DecodeArchiveCopy(contents)
	if err != nil {
		return auth.ArchiveCopy{}, &archive.DamagedError{Name: name, Err: err}
	}
	return decoded, nil
}

// IsMissingOrDamaged reports whether an object is missing or damaged, as opposed to unreachable.
func IsMissingOrDamaged(err error) bool {
	return errors.Is(err, store.ErrNotFound) || errors.As(err, new(*archive.DamagedError))
}
