package lease

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/leaseitem"
)

// Limits and defaults.
const (
	// MinTTL is the shortest allowed time to live.
	MinTTL = time.Second
	// MaxTTL is the longest allowed time to live.
	MaxTTL = 24 * time.Hour
	// DefaultTTL is the time to live used without the [TTL] option.
	DefaultTTL = 15 * time.Second
	// DefaultBucket is the bucket used without the [Bucket] option.
	DefaultBucket = "leases"
	// maxLabelBytes is the maximum label size in bytes.
	maxLabelBytes = leaseitem.MaxLabelBytes
)

// Option configures a lease operation. A function fails with [client.ErrInvalidArgument] if an
// option is nil, invalid or not supported by that function. All functions accept [NoWait], although
// only [Acquire] and [Take] ever wait.
type Option func(*options)

type options struct {
	ttl        time.Duration
	ttlSet     bool
	label      string
	labelSet   bool
	bucket     string
	noWait     bool
	holder     client.RequestID
	onExtended func(until time.Time)
}

// TTL sets how long the lease lasts after each renewal. It must be between [MinTTL] and [MaxTTL].
// The default is [DefaultTTL].
func TTL(d time.Duration) Option { return func(o *options) { o.ttl, o.ttlSet = d, true } }

// Label sets a human-readable description of the holder, at most 1,024 bytes long.
func Label(text string) Option { return func(o *options) { o.label, o.labelSet = text, true } }

// Bucket sets the bucket that stores the lease. The default is [DefaultBucket]. The bucket must be
// linearizable. If it does not exist, the first acquisition creates it, which needs the manage permission.
func Bucket(name string) Option { return func(o *options) { o.bucket = name } }

// Holder makes [Take] or [Acquire] safe to repeat after an unknown outcome. If the lease is held under id,
// the call renews it and returns the same token. Use a new [client.Client.NewRequestID] for each acquisition:
// once the lease has been released, a call with the same id counts as a late repeat, and fails with [ErrLost].
func Holder(id client.RequestID) Option { return func(o *options) { o.holder = id } }

// NoWait makes the call fail with [ErrHeld] instead of waiting if another process holds the lease.
func NoWait() Option { return func(o *options) { o.noWait = true } }

// OnExtended registers a callback that runs when the lease is acquired and after each renewal. Its
// argument is the lease's new end time, by the local clock. The callback must not block or call
// [Held.Release].
func OnExtended(f func(until time.Time)) Option { return func(o *options) { o.onExtended = f } }

func newOptions(opts []Option) (options, error) {
	o := options{ttl: DefaultTTL, bucket: DefaultBucket}
	for _, opt := range opts {
		if opt == nil {
			return o, &invalidArgumentError{"an option is nil"}
		}
		opt(&o)
	}
	switch {
	case o.ttl < MinTTL, o.ttl > MaxTTL:
		return o, &invalidArgumentError{fmt.Sprintf("invalid TTL %v: must be between %v and %v", o.ttl, MinTTL, MaxTTL)}
	case len(o.label) > maxLabelBytes:
		return o, &invalidArgumentError{fmt.Sprintf("label is %d bytes long: must be at most %d", len(o.label),
			maxLabelBytes)}
	}
	return o, nil
}

// notifyExtended calls the OnExtended callback, if there is one.
func (o *options) notifyExtended(until time.Time) {
	if o.onExtended != nil {
		o.onExtended(until)
	}
}

// rejectHolderOptions returns an error if the TTL, Label, Holder or OnExtended option is set. Functions
// that neither acquire nor renew a lease call it, passing their name for the error message.
func (o *options) rejectHolderOptions(function string) error {
	var name string
	switch {
	case o.ttlSet:
		name = "TTL"
	case o.labelSet:
		name = "Label"
	case !o.holder.IsZero():
		name = "Holder"
	case o.onExtended != nil:
		name = "OnExtended"
	default:
		return nil
	}
	return &invalidArgumentError{fmt.Sprintf("unsupported option (%s): %s supports Bucket and NoWait", name, function)}
}
