package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// notePrefix is the name prefix of all notes, the objects that hold retention rules, log coverage
// and drill reports. Deleting a note changes the archive's meaning, so a deleted note is never read
// from an older version.
const notePrefix = "note/"

// Open opens an object. If the store keeps versions, and the current one is damaged or is a delete
// marker, Open and the returned object read the newest intact version instead.
func Open(ctx context.Context, s *store.Store, k archive.Key, name string) (*archive.Object, error) {
	return openPrefetching(ctx, s, k, name, 0)
}

// openPrefetching is like Open. See archive.Key.OpenPrefetching.
func openPrefetching(
	ctx context.Context, s *store.Store, k archive.Key, name string, prefetchBytes int64,
) (*archive.Object, error) {
	o, err := k.OpenPrefetching(name, reportingCold(name, func(from, size int64) (io.ReadCloser, error) {
		return s.Read(ctx, name, from, size)
	}), prefetchBytes)
	if s.Versions == nil || IsCold(err) {
		return o, err
	}
	versions := func() (reads []archive.ReadFunc, err error) {
		found, err := listVersions(ctx, s, name)
		for _, v := range found {
			reads = append(reads, readVersion(ctx, s, v))
		}
		return reads, err
	}
	if isDamaged(err) || errors.Is(err, store.ErrNotFound) && !strings.HasPrefix(name, notePrefix) {
		o, err = openFirstIntact(k, name, versions, err)
	}
	if err == nil {
		o.SetFallbackVersions(versions)
	}
	return o, err
}

// openFirstIntact tries the stored versions of an object in order, and opens the first whose header
// is intact. If there is none, it returns cause, the error from opening the current version.
func openFirstIntact(
	k archive.Key, name string, versions func() ([]archive.ReadFunc, error), cause error,
) (*archive.Object, error) {
	reads, err := versions()
	if err != nil {
		return nil, err
	}
	for _, read := range reads {
		if o, err := k.Open(name, read); !isDamaged(err) {
			return o, err
		}
	}
	return nil, cause
}

func isDamaged(err error) bool { return errors.As(err, new(*archive.DamagedError)) }

// cannotListVersions reports whether err means that object versions cannot be listed at all, for
// example because the store does not support it or the credentials do not permit it.
func cannotListVersions(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, store.ErrDenied) || errors.Is(err, store.ErrNotFound)
}

// listVersions lists the versions of one object, newest first.
func listVersions(ctx context.Context, s *store.Store, name string) (found []store.Version, err error) {
	for v, err := range s.Versions.List(ctx, name) {
		if cannotListVersions(err) || err == nil && v.Name != name {
			break
		}
		if err != nil {
			return nil, err
		}
		found = append(found, v)
	}
	return found, nil
}

// readVersion returns a function that reads one version of an object in a versioned store. The
// function yields no bytes if the version has expired since it was listed, or if the version is not
// current and the credentials lack the separate permission to read old versions.
func readVersion(ctx context.Context, s *store.Store, v store.Version) archive.ReadFunc {
	return reportingCold(v.Name, func(from, size int64) (io.ReadCloser, error) {
		r, err := s.Versions.Read(ctx, v.Name, v.ID, from, size)
		denied := errors.Is(err, store.ErrDenied)
		if denied && v.IsCurrent {
			r, err = s.Read(ctx, v.Name, from, size)
		}
		if denied && !v.IsCurrent || errors.Is(err, store.ErrNotFound) {
			return io.NopCloser(bytes.NewReader(nil)), nil
		}
		return r, err
	})
}

// FindIntactVersion returns the newest version of an object that decrypts completely, and the
// number of damaged versions that are newer. If there is no intact version, the ID is empty.
func FindIntactVersion(
	ctx context.Context, s *store.Store, k archive.Key, name string,
) (v store.Version, newer int, err error) {
	found, err := listVersions(ctx, s, name)
	if err != nil {
		return v, 0, err
	}
	for i, v := range found {
		o, err := k.Open(name, readVersion(ctx, s, v))
		if err == nil {
			for _, err = range o.Items(0, o.NumBlocks()) {
			}
		}
		if IsCold(err) {
			break // this version may be intact, so an older one must not replace it
		}
		if !isDamaged(err) {
			return v, i, err
		}
	}
	return v, len(found), nil
}

// CheckKey checks that the store holds an archive that was created with k. The error matches
// archive.ErrWrongKey if the key differs, and store.ErrNotFound if there is no archive.
func CheckKey(ctx context.Context, s *store.Store, k archive.Key) error {
	_, err := ReadArchiveID(ctx, s, k)
	if errors.Is(err, store.ErrCold) {
		return checkKeyWithoutMarker(ctx, s, k, err)
	}
	return err
}

// ReadArchiveID is like CheckKey, but also returns the archive's ID. The ID is the random salt of
// the marker, the object that is written when the archive is created. If the marker is in cold storage,
// the error matches store.ErrCold.
func ReadArchiveID(ctx context.Context, s *store.Store, k archive.Key) (id string, err error) {
	marker, err := Open(ctx, s, k, archive.MarkerName)
	if IsCold(err) {
		return "", fmt.Errorf("%s/%s: %w; retrieve it, so that the key can be checked",
			s.Location, archive.MarkerName, store.ErrCold)
	}
	if errors.Is(err, archive.ErrDecrypt) {
		return "", fmt.Errorf("%w: %w", archive.ErrWrongKey, err)
	}
	if err != nil {
		return "", err
	}
	return string(marker.Salt[:]), nil
}
