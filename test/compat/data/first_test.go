//go:build release_3473b90

package data

import (
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
)

// This file replaces linear_test.go and restore_test.go when TestWrite is compiled in the first release,
// which has neither linearizable buckets nor archives.

const linearBucket = ""

func initArchive(*testing.T, string)                   {}
func configureArchive(string, *config.Config)          {}
func checkLinear(*testing.T, *client.Client, string)   {}
func (*writer) writeLinearAndArchive() []client.Bucket { return nil }
