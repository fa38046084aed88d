package testcluster

import (
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

// readErrorInjector fails all reads of sstables and blob files while it is enabled.
type readErrorInjector struct{ enabled atomic.Bool }

// String implements errorfs.Injector.
func (u *readErrorInjector) String() string { return "unreadable" }

// MaybeError implements errorfs.Injector.
func (u *readErrorInjector) MaybeError(op errorfs.Op) error {
	data := strings.HasSuffix(op.Path, ".sst") || strings.HasSuffix(op.Path, ".blob")
	if u.enabled.Load() && data && op.Kind.ReadOrWrite() == errorfs.OpIsRead {
		return syscall.EIO
	}
	return nil
}

// FailDiskReads makes all reads of a node's sstables and blob files fail from now on.
func (c *Cluster) FailDiskReads(i int) { c.members[i].readErrors.enabled.Store(true) }

// CorruptValue puts a bad sector into a stopped node's copy of an incompressible value.
func (c *Cluster) CorruptValue(i int, value []byte) {
	c.t.Helper()
	if found, err := memdisk.CorruptValue(c.members[i].fs, c.members[i].cfg.Dir, value); !found || err != nil {
		c.t.Fatalf("failed to corrupt a value of %s: found: %t, error: %v", c.Name(i), found, err)
	}
}
