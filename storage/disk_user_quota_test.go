package storage

import (
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

// The disk has plenty of free space throughout, so only EDQUOT reveals the quota.
func TestExhaustedDiskQuotaIsAFullDisk(t *testing.T) {
	for name, pause := range map[string]time.Duration{"between two polls": 0, "slowly": 50 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testExhaustedDiskQuota(t, pause) })
		})
	}
}

func testExhaustedDiskQuota(t *testing.T, pause time.Duration) {
	const quota = 20 << 20
	disk := memdisk.New(1 << 30)
	disk.SetQuota(quota)
	fs := disk.Mount(vfs.NewMem())
	small := func(o *Options) { o.DiskReserve, o.MemTableBytes = 5<<20, 1<<20 }
	s := openTestStore(t, fs, withDefaultSeparation, small)
	value := make([]byte, 20_000)
	put := func(name any) error {
		rand.Read(value)
		return s.tryPut(testKey(fmt.Sprint(name), ""), string(value))
	}
	written := 0
	for ; put(written) == nil; written++ {
		time.Sleep(pause)
	}
	if written*len(value) < quota/4 {
		t.Errorf("the store accepted only %d values", written)
	}
	for range 2 {
		time.Sleep(5 * spacePollInterval)
		must(t, s.Err())
		if err := put("more"); !errors.Is(err, ErrDiskFull) {
			t.Errorf("got %v, want ErrDiskFull", err)
		}
		if stats := s.SpaceStats(); !stats.Full || stats.FreeBytes > quota {
			t.Errorf("the statistics ignore the quota: %+v", stats)
		}
		must(t, s.engine.space.admit(ClassShrinking, 100, 0))
		mustClose(t, s)
		s = openTestStore(t, fs, withDefaultSeparation, small)
	}
	for i := range written {
		if !s.get(t, testKey(fmt.Sprint(i), "")).Live() {
			t.Fatalf("value %d of %d is lost", i, written)
		}
	}

	disk.SetQuota(10 * quota)
	time.Sleep(3 * spacePollInterval)
	must(t, put("more"))
	if s.engine.space.ballast.missing() {
		t.Error("the ballast was not recreated")
	}
}
