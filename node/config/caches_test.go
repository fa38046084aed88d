package config

import (
	"log/slog"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/base/sysmem"
)

func TestAutoCacheSizeInEverySource(t *testing.T) {
	for source, in := range map[string]struct {
		args, environ []string
		yaml          string
	}{
		"flags":       {args: []string{"--cache-bytes=auto", "--item-cache-bytes=auto"}},
		"environment": {environ: []string{"STARLING_CACHE_BYTES=auto", "STARLING_ITEM_CACHE_BYTES=AUTO"}},
		"file":        {yaml: "cache-bytes: auto\nitem-cache-bytes: auto\n"},
	} {
		c, err := loadConfig(t, in.args, in.environ, in.yaml)
		if text := WithoutSecrets(c); err != nil || c.CacheBytes != AutoSize || c.ItemCacheBytes != AutoSize ||
			text["cache-bytes"] != "auto" || text["item-cache-bytes"] != "auto" {
			t.Errorf("%s: got %s and %s, error %v; want auto",
				source, text["cache-bytes"], text["item-cache-bytes"], err)
		}
	}
	c, err := loadConfig(t, []string{"--cache-bytes=8MiB"}, []string{"STARLING_CACHE_BYTES=auto"}, "")
	if err != nil || c.CacheBytes != 8<<20 {
		t.Errorf("flag over auto in the environment: got %s, error %v; want 8MiB", c.CacheBytes, err)
	}
	if _, err := loadConfig(t, []string{"--memtable-bytes=auto"}, nil, ""); err == nil {
		t.Error("--memtable-bytes accepted auto")
	}
}

func TestFitCaches(t *testing.T) {
	const mib, auto = 1 << 20, AutoSize
	for _, c := range []struct {
		memory              uint64
		gcPercent           int
		block, item         Bytes
		wantBlock, wantItem Bytes
		wantErr             string
	}{
		{256 * mib, 25, auto, auto, 4 * mib, 4 * mib, ""},
		{1024 * mib, 25, auto, auto, 148 * mib, 148 * mib, ""},
		{1024 * mib, -1, auto, auto, 148 * mib, 148 * mib, ""},
		{1024 * mib, 100, auto, auto, 52 * mib, 52 * mib, ""},
		{1024 * mib, 25, auto, 96 * mib, 200 * mib, 96 * mib, ""},
		{1024 * mib, 25, auto, 0, 296 * mib, 0, ""},
		{1024 * mib, 25, 32 * mib, auto, 32 * mib, 264 * mib, ""},
		{8192*mib + 4096, 25, auto, auto, 1876 * mib, 1876 * mib, ""},
		{1 << 62, 25, auto, auto, 1 << 40, 1 << 40, ""},
		{255 * mib, 25, auto, auto, 0, 0, "cache-bytes, item-cache-bytes: 255MiB of memory (test) is too little"},
		{1024 * mib, 25, 512 * mib, auto, 0, 0, "item-cache-bytes: 1GiB of memory (test) is too little"},
		{0, 25, auto, 0, 0, 0, "cache-bytes: auto is not available"},
	} {
		cfg := Default()
		cfg.CacheBytes, cfg.ItemCacheBytes = c.block, c.item
		got, err := cfg.fitCaches(sysmem.Limit{Bytes: c.memory, Source: "test"}, c.gcPercent)
		if c.wantErr != "" {
			if err == nil || !strings.HasPrefix(err.Error(), c.wantErr) {
				t.Errorf("%+v: got error %v", c, err)
			}
		} else if err != nil || got.CacheBytes != c.wantBlock || got.ItemCacheBytes != c.wantItem {
			t.Errorf("%+v: got %s and %s, error %v", c, got.CacheBytes, got.ItemCacheBytes, err)
		}
	}
}

func TestSizeCachesUsesRuntimeLimits(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(512 << 20))
	defer debug.SetGCPercent(debug.SetGCPercent(25))
	c := Default()
	c.CacheBytes, c.ItemCacheBytes = AutoSize, 4<<20
	var log strings.Builder
	sized, err := c.SizeCaches(25, slog.New(slog.NewTextHandler(&log, nil)))
	const want = "cache_bytes=100MiB item_cache_bytes=4MiB auto=cache-bytes memory=512MiB source=GOMEMLIMIT"
	if err != nil || !strings.Contains(log.String(), want) {
		t.Errorf("got log %q, error %v; want %q", &log, err, want)
	}
	if before, after := c.HeapTarget(), sized.HeapTarget(); before != 192<<20 || after != before {
		t.Errorf("heap target is %s before sizing and %s after, want 192MiB", before, after)
	}
}
