package storage

import (
	"errors"
	"math"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// probeFile is the file with which userQuota measures. It is deleted before it takes any space.
	probeFile = "ballast.probe"
	// probeSteps is the resolution of a measurement.
	probeSteps = 128
)

// IsOutOfSpace reports whether err is the system error for a full disk or an exhausted disk quota.
func IsOutOfSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// userQuota tracks the space that the file system's quota leaves to this process. statfs ignores the
// quotas of users and groups, and no call reports them on all file systems. After the first EDQUOT,
// userQuota therefore measures how much it can preallocate, until that is ample again.
type userQuota struct {
	fs  vfs.FS
	dir string
	// lock is held by a measurement, which briefly takes all remaining space, and by the retry of an
	// operation that ran out of space.
	lock      chan struct{}
	isTight   atomic.Bool  // no measurement has found ample space since the last call of suspect
	isStale   atomic.Bool  // freeBytes needs a new measurement
	freeBytes atomic.Int64 // the last measurement, less the bytes written since
}

func newUserQuota(fs vfs.FS, dir string) *userQuota {
	return &userQuota{fs: fs, dir: dir, lock: make(chan struct{}, 1)}
}

// suspect makes the next call of available measure the quota.
func (q *userQuota) suspect() {
	q.isStale.Store(true)
	q.isTight.Store(true)
}

// charge counts n bytes that were written or preallocated.
func (q *userQuota) charge(n int64) {
	if q.isTight.Load() {
		q.freeBytes.Add(-n)
	}
}

// available returns the bytes that the quota leaves, or math.MaxUint64 unless they are known to be fewer
// than ample.
func (q *userQuota) available(ample uint64) uint64 {
	if q.isTight.Load() && q.isStale.Swap(false) {
		q.lock <- struct{}{}
		free, err := q.probe(int64(ample))
		q.freeBytes.Store(free)
		q.isTight.Store(errors.Is(err, syscall.EDQUOT))
		<-q.lock
	}
	if !q.isTight.Load() {
		return math.MaxUint64
	}
	return uint64(max(q.freeBytes.Load(), 0))
}

// probe preallocates up to limit bytes and frees them again. It returns how many fit, and why no more did.
func (q *userQuota) probe(limit int64) (free int64, err error) {
	path := q.fs.PathJoin(q.dir, probeFile)
	f, err := q.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := q.fs.Remove(path); err != nil {
		return 0, err
	}
	for step := limit/probeSteps + 1; free < limit; free += step {
		if err := f.Preallocate(free, step); err != nil {
			return free, err
		}
	}
	return free, nil
}

// noteQuotaError makes the next write measure the quota if err is EDQUOT.
func (w *spaceMonitor) noteQuotaError(err error) {
	if errors.Is(err, syscall.EDQUOT) {
		w.quota.suspect()
		w.usableBytes.Store(0)
	}
}
