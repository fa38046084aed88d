//go:build release_3473b90 || release_29c39ac || release_4c0d286

package writer

import (
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
)

// This file replaces fourth_test.go in the first three releases.

func configureRegions(int, *config.Config)   {}
func (*writer) writePlaced() []client.Bucket { return nil }
