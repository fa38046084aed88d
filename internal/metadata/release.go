package metadata

import (
	"context"
	"fmt"
)

const (
	// OldestPeerRelease is the oldest release beside which this one runs, and oldestPeerMinor is its minor
	// number.
	OldestPeerRelease = "0.8"
	oldestPeerMinor   = 8
)

// TooOld reports whether the node runs a release before OldestPeerRelease.
//
// The version decides, because 0.7 has the same feature level as 0.8, and because a node with long names
// gossips no level. The level decides only for a build without a release number, such as "0.0.0-main", or
// "dev", which releases 0.1 to 0.3 report.
func (n NodeAttributes) TooOld() bool {
	var major, minor uint
	if _, err := fmt.Sscanf(n.Version, "%d.%d", &major, &minor); err != nil || major == 0 && minor == 0 {
		return n.FeatureLevel < BaseFeatureLevel
	}
	return major == 0 && minor < oldestPeerMinor
}

// RequireBaseFeatureLevel raises the cluster's required level to BaseFeatureLevel. It ignores the levels
// that the metadata lists, because a member that is down keeps its old one. The caller must therefore
// refuse peers that are too old.
//
// Release 0.8 supports this level, and infers from it which records the other members can read.
func (m *Manager) RequireBaseFeatureLevel(ctx context.Context) error {
	return m.raiseRequiredLevel(ctx, BaseFeatureLevel)
}
