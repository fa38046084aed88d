package store

import (
	"context"
	"io"
	"iter"
	"strings"
	"time"
)

// Sub returns a view of one folder, in which names are relative to that folder.
func (s *Store) Sub(folder string) *Store {
	sub := &Store{
		Backend: subBackend{s.Backend, folder + "/"}, Location: strings.TrimSuffix(s.Location, "/") + "/" + folder,
		ListsWholeFolders: s.ListsWholeFolders,
	}
	if s.Versions != nil {
		sub.Versions = subVersions{s.Versions, folder + "/"}
	}
	return sub
}

// subBackend restricts a Backend to a folder, which ends in a slash.
type subBackend struct {
	parent Backend
	folder string
}

func (s subBackend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	return s.parent.Create(ctx, s.folder+name, object, size)
}

func (s subBackend) Replace(ctx context.Context, name string, object io.Reader, size int64) error {
	return s.parent.Replace(ctx, s.folder+name, object, size)
}

func (s subBackend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	return s.parent.Read(ctx, s.folder+name, from, size)
}

func (s subBackend) List(ctx context.Context, prefix, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for entry, err := range s.parent.List(ctx, s.folder+prefix, s.folder+after) {
			entry.Name = strings.TrimPrefix(entry.Name, s.folder)
			if !yield(entry, err) {
				return
			}
		}
	}
}

func (s subBackend) Delete(ctx context.Context, name string) error {
	return s.parent.Delete(ctx, s.folder+name)
}

func (s subBackend) Lock(ctx context.Context, name string, until time.Time) error {
	return s.parent.Lock(ctx, s.folder+name, until)
}

// subVersions restricts Versions to a folder, which ends in a slash.
type subVersions struct {
	parent Versions
	folder string
}

// List implements Versions.
func (w subVersions) List(ctx context.Context, prefix string) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		for v, err := range w.parent.List(ctx, w.folder+prefix) {
			if v.Name = strings.TrimPrefix(v.Name, w.folder); !yield(v, err) {
				return
			}
		}
	}
}

// Read implements Versions.
func (w subVersions) Read(ctx context.Context, name, id string, from, size int64) (io.ReadCloser, error) {
	return w.parent.Read(ctx, w.folder+name, id, from, size)
}
