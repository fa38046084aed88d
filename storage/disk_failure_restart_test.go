package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestCompactionsWaitAfterFailure(t *testing.T) {
	for name, resume := range map[string]func(*Store){
		"call":    (*Store).ResumeCompactions,
		"timeout": func(*Store) { time.Sleep(time.Minute) },
	} {
		synctest.Test(t, func(t *testing.T) {
			fs := vfs.NewMem()
			createPopulatedDir(t, fs)
			must(t, WriteFailureMarker(fs, "/data/node", time.Second))
			s := openTestStore(t, fs)
			for range 3 {
				s.overwrite(t, testKey("overlap", ""), "v")
				must(t, dbOf(s.engine).Flush())
			}
			time.Sleep(time.Second)
			if n := dbOf(s.engine).Metrics().Compact.Count; n != 0 {
				t.Errorf("%d compactions ran before the %s", n, name)
			}
			resume(s.Store)
			time.Sleep(time.Second)
			if dbOf(s.engine).Metrics().Compact.Count == 0 {
				t.Errorf("no compaction ran after the %s", name)
			}
		})
	}
}
