package storage

import (
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Work that can wait, such as a restore, uses only spare space. It stops before the disk is full, so
// that it does not make the store reject clients' writes.

// spareBytes estimates the space that writes of ClassDeferrable may still use. It can be negative.
func (w *spaceMonitor) spareBytes() int64 {
	if !w.isMeasured() {
		return math.MaxInt64
	}
	unavailable := int64(w.floors[ClassDeferrable].Load()+w.bytesSincePoll.Load()) + w.heldBytes.Load()
	return int64(w.usableBytes.Load()) - unavailable
}

// withSpareSpace implements Disk.WithSpareSpace.
func (w *spaceMonitor) withSpareSpace(n int, write func() error) error {
	w.heldBytes.Add(int64(n))
	defer w.heldBytes.Add(-int64(n))
	if err := w.admit(ClassDeferrable, 0, 0); err != nil { // admit counts the held bytes
		return err
	}
	defer w.addWritten(n)
	return write()
}

// Disk gives background work access to the spare space on a store's disk.
type Disk struct{ store *Store }

// Disk returns the disk that holds s.
func (s *Store) Disk() Disk { return Disk{s} }

// WithSpareSpace calls write, which adds about n bytes to the store's disk on behalf of background
// work. If that would leave too little space for clients' writes, it returns *DiskFullError instead.
func (d Disk) WithSpareSpace(n int, write func() error) error {
	return d.store.engine.space.withSpareSpace(n, write)
}

// SpareBytes estimates the largest size that WithSpareSpace would accept. It does no I/O.
func (d Disk) SpareBytes() int64 { return max(d.store.engine.space.spareBytes(), 0) }

// FullnessChanged receives a value after SpaceStats.Full has changed. It supports only one receiver.
func (d Disk) FullnessChanged() <-chan struct{} { return d.store.engine.space.fullnessChanged }

// MeasureSpace is like Store.SpaceStats, but polls the disk first.
func (d Disk) MeasureSpace() SpaceStats {
	if w := d.store.engine.space; w.isMeasured() {
		w.poll(0)
	}
	return d.store.SpaceStats()
}

// ScratchFS is like FS, but for temporary files. Appending to a file
// from its Create method is subject to WithSpareSpace. Its errors do not fail the store.
func (d Disk) ScratchFS() vfs.FS { return scratchFS{d.FS(), d.store.engine.space} }

type scratchFS struct {
	vfs.FS
	space *spaceMonitor
}

func (fs scratchFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return scratchFile{file, fs.space}, nil
}

type scratchFile struct {
	vfs.File
	space *spaceMonitor
}

func (f scratchFile) Write(p []byte) (n int, err error) {
	err = f.space.withSpareSpace(len(p), func() (err error) {
		n, err = f.File.Write(p)
		return err
	})
	return n, err
}
