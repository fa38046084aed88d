//go:build release_3473b90 || release_29c39ac

package writer

import "github.com/starling-db/starling/internal/testcluster"

// This file replaces third_test.go in the first two releases.

var (
	stoppedCluster = testcluster.Options{NoWait: true, Later: []int{0, 1, 2, 3}, Foreign: true}
	setClockOffset = (*testcluster.Cluster).SetClock
)

func (*writer) touch(string) {}
