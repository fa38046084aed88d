package causal

import "time"

// PromiseLifetime is how long after it was sent an attempt normally may take effect without a lookup.
const PromiseLifetime = 500 * time.Millisecond

// DefaultExpiry returns the end of the promise of a first attempt that names none, in Unix milliseconds.
func (r RequestID) DefaultExpiry() int64 { return r.Millis() + PromiseLifetime.Milliseconds() }
