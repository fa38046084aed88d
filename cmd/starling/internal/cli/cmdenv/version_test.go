package cmdenv

import (
	"runtime/debug"
	"testing"
)

func TestBuildRevision(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef"}
	modified := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	for _, c := range []struct {
		module   string
		settings []debug.BuildSetting
		want     string
	}{
		{"", nil, "unknown"},
		{"(devel)", nil, "unknown"},
		{"v0.0.0-20260102030405-ba9876543210", nil, "ba9876543210"},
		{"v0.4.1-0.20260102030405-ba9876543210", nil, "ba9876543210"},
		{"v0.4.0", nil, "v0.4.0"},
		{"v0.4.0", []debug.BuildSetting{commit}, "0123456789ab"},
		{"v0.4.0+dirty", []debug.BuildSetting{commit, modified}, "0123456789ab+changes"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings}
		if got := buildRevision(info); got != c.want {
			t.Errorf("module %q with %v: got %q, want %q", c.module, c.settings, got, c.want)
		}
	}
}
