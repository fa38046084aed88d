package testcluster

import (
	"context"
	"io"

	"github.com/starling-db/starling/internal/backup/store"
)

// archiveOpener returns node.Options.OpenArchive for the process that uses d.
func (c *Cluster) archiveOpener(d *dialer) func(string, store.Options) (*store.Store, error) {
	open := c.opts.OpenArchive
	if open == nil {
		open = store.Open
	}
	return func(location string, o store.Options) (*store.Store, error) {
		s, err := open(location, o)
		if err != nil {
			return nil, err
		}
		return s.WithBackend(crashableBackend{s.Backend, d}), nil
	}
}

// crashableBackend refuses the uploads that a node makes while it shuts down after a simulated crash.
type crashableBackend struct {
	store.Backend
	dialer *dialer
}

func (b crashableBackend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	b.dialer.mu.Lock()
	crashed := b.dialer.crashed
	b.dialer.mu.Unlock()
	if crashed {
		return store.ErrDenied
	}
	return b.Backend.Create(ctx, name, object, size)
}
