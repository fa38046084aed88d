//go:build release_29c39ac

package writer

import (
	"github.com/starling-db/starling/archive"
	"github.com/starling-db/starling/archive/store"
	"github.com/starling-db/starling/node/backup"
)

// The backup packages have different import paths in each release.
var (
	newArchiveKey = archive.NewKey
	initStore     = backup.Init
)

func openStore(dir string) (*store.Store, error) { return store.Open(dir, store.Options{}) }
