package lease

import (
	"fmt"
	"time"
)

// Bounds of the time to live, and the defaults.
const (
	// MinTTL and MaxTTL are the shortest and the longest time to live.
	MinTTL = time.Second
	MaxTTL = 24 * time.Hour
	// DefaultTTL is the time to live of a lease for which none is set.
	DefaultTTL = 15 * time.Second
	// DefaultBucket is where leases are, unless Bucket says something else.
	DefaultBucket = "leases"
	// maxLabel is the longest label, in bytes.
	maxLabel = 1024
)

// Option is an option for the functions of this package. A function either honors an option, or
// fails with client.ErrInvalidArgument. Only Acquire and Take can wait, so all functions accept NoWait.
type Option func(*options)

type options struct {
	ttl      time.Duration
	ttlSet   bool
	label    string
	labelSet bool
	bucket   string
	noWait   bool
	extended func(until time.Time)
}

// TTL sets how long the lease lasts after its holder was last heard of: MinTTL to MaxTTL.
func TTL(d time.Duration) Option { return func(o *options) { o.ttl, o.ttlSet = d, true } }

// Label tells people who holds the lease, in at most 1,024 bytes.
func Label(text string) Option { return func(o *options) { o.label, o.labelSet = text, true } }

// Bucket sets the bucket that has the lease. It must be linear. It is created when it is first used, if it does not exist.
func Bucket(name string) Option { return func(o *options) { o.bucket = name } }

// NoWait makes the call fail with ErrHeld if another holder has the lease.
func NoWait() Option { return func(o *options) { o.noWait = true } }

// OnExtended has f called when the lease is acquired and each time that it was renewed. The lease lasts until that time, by the clock of this process. f must
// not wait.
func OnExtended(f func(until time.Time)) Option { return func(o *options) { o.extended = f } }

func newOptions(opts []Option) (options, error) {
	o := options{ttl: DefaultTTL, bucket: DefaultBucket}
	for _, opt := range opts {
		if opt == nil {
			return o, &invalidError{"an option is nil: leave it out"}
		}
		opt(&o)
	}
	switch {
	case o.ttl < MinTTL, o.ttl > MaxTTL:
		return o, &invalidError{fmt.Sprintf("the time to live is %v: it must be between %v and %v", o.ttl, MinTTL, MaxTTL)}
	case len(o.label) > maxLabel:
		return o, &invalidError{fmt.Sprintf("the label has %d bytes: at most %d are allowed", len(o.label), maxLabel)}
	}
	return o, nil
}

// notify reports a new end of the lease to the function of OnExtended, if there is one.
func (o *options) notify(until time.Time) {
	if o.extended != nil {
		o.extended(until)
	}
}

// rejectHolderOptions returns an error if a function that neither acquires nor renews a lease was
// given an option for those that do.
func (o *options) rejectHolderOptions(function string) error {
	var name string
	switch {
	case o.ttlSet:
		name = "TTL"
	case o.labelSet:
		name = "Label"
	case o.extended != nil:
		name = "OnExtended"
	default:
		return nil
	}
	return &invalidError{fmt.Sprintf("unsupported option (%s): %s supports Bucket and NoWait", name, function)}
}
