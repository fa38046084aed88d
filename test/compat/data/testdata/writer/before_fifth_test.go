//go:build release_3473b90 || release_29c39ac || release_4c0d286 || release_dbc9d3c5

package writer

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
)

// This file replaces fifth_test.go in the first four releases.

const spares = 0

func addSpares(*testcluster.Options)  {}
func isDiscarded(causal.Version) bool { return false }
func (*writer) heal()                 {}
func (*writer) loseNode()             {}
func (*writer) moreBuckets()          {}
func (*writer) discardValues()        {}
func (*writer) repeatFullBackup()     {}
func (*writer) overflow()             {}
func (*writer) raiseW()               {}
