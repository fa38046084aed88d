package testcluster

import (
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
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
