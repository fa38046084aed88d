package store

import (
	"context"
	"io"
	"iter"
)

// Version is one version of an object in a versioned S3 bucket. Delete markers are not versions.
type Version struct {
	Entry
	ID string
	// IsCurrent is set for the version that Store.Read returns. No version of an object is
	// current if a delete marker hides it.
	IsCurrent bool
}

// Versions gives access to the versions of objects. An overwritten or deleted object survives as an
// older version for at least as long as it is locked.
type Versions interface {
	// List yields the versions of the objects whose names start with prefix, sorted by name and
	// then from newest to oldest. The error matches errors.ErrUnsupported or ErrDenied if the
	// server does not list versions for this caller.
	List(ctx context.Context, prefix string) iter.Seq2[Version, error]
	// Read is Store.Read for one version.
	Read(ctx context.Context, name, id string, from, size int64) (io.ReadCloser, error)
}
