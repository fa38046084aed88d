package storage

// logRotationObserver is an optional interface of Options.FS, for disks that are simulated in fake time.
// While Pebble rotates the write-ahead log, it waits for an fsync under a mutex that all writers need.
// A goroutine that waits for a mutex stops fake time, so such a disk must not delay that fsync.
type logRotationObserver interface {
	// ExpectLogRotation announces that the log may be rotated before it is full, until end is called.
	ExpectLogRotation() (end func())
}

// expectLogRotation must enclose each call that makes Pebble flush a memtable before it is full.
func (e *engine) expectLogRotation() (end func()) {
	if observer, ok := e.opts.FS.(logRotationObserver); ok {
		return observer.ExpectLogRotation()
	}
	return func() {}
}

// startFlush starts to flush the memtable, and does not wait for the result.
func (e *engine) startFlush() error {
	defer e.expectLogRotation()()
	_, err := dbOf(e).AsyncFlush()
	return err
}
