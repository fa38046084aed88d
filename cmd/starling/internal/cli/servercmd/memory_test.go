package servercmd

import (
	"log/slog"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/base/sysmem"
	"github.com/starling-db/starling/node/config"
)

func TestApplyMemoryLimit(t *testing.T) {
	const initial = 3000 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(initial))
	for _, c := range []struct {
		name          string
		limit         uint64
		hasGOMEMLIMIT bool
		wantSoftLimit int64
		wantLog       []string // one substring for each line
	}{
		{"no limit", 0, false, initial, nil},
		{"limit", 1000 << 20, false, 800 << 20, []string{"limit=1000MiB source=cgroup go_limit=800MiB budget.large"}},
		{"GOMEMLIMIT", 1000 << 20, true, initial, []string{"go_limit=3000MiB"}},
		{"caches too large", 250 << 20, false, 270 << 20,
			[]string{"go_limit=270MiB", "caches_and_memtables=216MiB shortfall=144MiB"}},
	} {
		var out strings.Builder
		_, restore := newProcessMemory(config.Default(), false).applyLimit(sysmem.Limit{Bytes: c.limit, Source: "cgroup"},
			c.hasGOMEMLIMIT, slog.New(slog.NewTextHandler(&out, nil)))
		if got := debug.SetMemoryLimit(-1); got != c.wantSoftLimit {
			t.Errorf("%s: the soft limit is %d, want %d", c.name, got, c.wantSoftLimit)
		}
		restore()
		if got := debug.SetMemoryLimit(-1); got != initial {
			t.Errorf("%s: the soft limit was restored to %d", c.name, got)
		}
		ok := strings.Count(out.String(), "\n") == len(c.wantLog)
		for _, want := range c.wantLog {
			ok = ok && strings.Contains(out.String(), want)
		}
		if !ok {
			t.Errorf("%s: got log %q, want lines with %q", c.name, out.String(), c.wantLog)
		}
	}
}

func TestBudgetFollowsGOMEMLIMITAndWarnsOfLoweredSetting(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(800 << 20))
	c := config.Default()
	c.MaxInFlightBytes = 512 << 20
	var out strings.Builder
	limit, restore := newProcessMemory(c, false).applyLimit(
		sysmem.Limit{Bytes: 8 << 30}, true, slog.New(slog.NewTextHandler(&out, nil)))
	restore()
	if limit != 1000<<20 || !strings.Contains(out.String(), "configured=512MiB effective=144MiB") {
		t.Errorf("got a limit of %s and log %q", limit, out.String())
	}
}

// Under a limit of 1000 MiB, Go and Pebble may use 800. Of the target of 216, Pebble allocates 104.
func TestSoftLimitCountsMallocAndLeaves(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, c := range []struct {
		usesMalloc               bool
		gomemlimit, leaves, want int64 // in MiB
	}{
		{true, 0, 0, 696}, {true, 900, 0, 796}, {true, 750, 0, 696}, {true, 500, 0, 500},
		{false, 0, 100, 800}, {false, 0, 504, 900}, {true, 0, 504, 796}, {false, 750, 504, 750},
	} {
		if c.gomemlimit > 0 {
			debug.SetMemoryLimit(c.gomemlimit << 20)
		}
		m := newProcessMemory(config.Default(), c.usesMalloc)
		m.applyLimit(sysmem.Limit{Bytes: 1000 << 20}, c.gomemlimit > 0, slog.New(slog.DiscardHandler))
		stop := m.followLeaves(func() int64 { return c.leaves << 20 })
		stop()
		if got := debug.SetMemoryLimit(-1) >> 20; got != c.want {
			t.Errorf("%+v: the soft limit is %d MiB", c, got)
		}
	}
}
