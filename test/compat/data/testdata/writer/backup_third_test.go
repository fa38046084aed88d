//go:build !release_3473b90 && !release_29c39ac

package writer

import (
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// The backup packages have different import paths in each release.
var (
	newArchiveKey = archive.NewKey
	initStore     = backup.Init
)

func openStore(dir string) (*store.Store, error) { return store.Open(dir, store.Options{}) }
