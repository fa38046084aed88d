package metadata

import "testing"

func TestTooOld(t *testing.T) {
	for _, tc := range []struct {
		version string
		level   uint32
		want    bool
	}{
		{"dev", 0, true}, {"dev", 10, true}, {"", 0, true}, {"0.4.0", 11, true}, {"0.7.0", 14, true}, {"0.7.9-rc1", 14, true},
		{"0.0.0-main", 13, true}, {"0.0.0-main", 14, false}, {"dev", 14, false}, {"7e3a91c", 15, false},
		{"0.8.0", 14, false}, {"0.8.0-rc1", 14, false}, {"0.10.0", 15, false}, {"1.2.0", 15, false},
		{"0.8.0", 0, false}, // long names
	} {
		n := NodeAttributes{Version: tc.version, FeatureLevel: tc.level}
		if got := n.TooOld(); got != tc.want {
			t.Errorf("version %q at level %d: TooOld() = %t", tc.version, tc.level, got)
		}
	}
}

func TestNodeThatGossipsNoLevelCanJoin(t *testing.T) {
	snap := &Snapshot{requiredFeatureLevel: BaseFeatureLevel}
	for version, want := range map[string]bool{"0.8.0": true, "0.6.0": false} {
		if err := snap.CheckCompatible(NodeAttributes{Version: version}); (err == nil) != want {
			t.Errorf("version %s: %v", version, err)
		}
	}
}
