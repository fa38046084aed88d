package storage

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestStallIsDetectedInEveryFile(t *testing.T) {
	for file, block := range map[string]func(*testing.T, *testStore){
		".log": func(t *testing.T, s *testStore) { must(t, s.SetMeta("a", nil)) },
		".sst": func(t *testing.T, s *testStore) {
			value := strings.Repeat("v", int(s.engine.opts.MemTableBytes/8))
			for i := range 64 {
				s.put(t, testKey(fmt.Sprint(i), ""), s.newWrite(value))
			}
		},
		"MANIFEST": func(t *testing.T, s *testStore) {
			must(t, s.SetMeta("a", nil))
			_, err := dbOf(s.engine).AsyncFlush()
			must(t, err)
			time.Sleep(time.Second)
			s.Metrics()
		},
	} {
		t.Run(file, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var hung atomic.Bool
				s := openTestStore(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
					for isSync && hung.Load() && strings.Contains(op.Path, file) {
						time.Sleep(time.Second)
					}
					return nil
				})))
				ctx, cancel := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				defer wg.Wait()
				defer cancel()
				wg.Go(func() { s.Stalls().Run(ctx) })

				hung.Store(true)
				wg.Go(func() { block(t, s) })
				time.Sleep(time.Minute)
				if got := s.Stalls().Duration(); got < 55*time.Second || got > time.Minute {
					t.Errorf("stalled for %v after a minute", got)
				}
				s.Metrics() // must not block
				hung.Store(false)
				time.Sleep(5 * time.Second)
				if got := s.Stalls().Duration(); got != 0 {
					t.Errorf("stalled for %v after the disk recovered", got)
				}
			})
		})
	}
}
