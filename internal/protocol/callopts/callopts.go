// Package callopts holds the privileges and limits of an in-process call. The HTTP and DynamoDB
// adapters, and the node itself, use them to change how the node treats a call.
//
// The options are a context value. Context values do not cross the network, so a remote caller
// cannot set an option, and a request that is forwarded to another node carries only Priority,
// Background and SkipsStream.
package callopts

import (
	"context"
	"sync/atomic"
)

// Options lists every option of an in-process call. The zero value describes a remote call. Each
// field names the function that sets it.
type Options struct {
	// Privileges: each of these skips a check.

	// Internal marks the node's own call, which skips authentication and authorization.
	// See admission.Gate.InternalContext.
	Internal bool
	// Preauthorized skips authorization, because the adapter has checked the permissions. The call is
	// still authenticated, and subject to the user's limits. See admission.PreauthorizedContext.
	Preauthorized bool
	// TableAccess skips the rules that protect DynamoDB tables and stream logs from native requests.
	// Permissions still apply. See metadata.WithTableAccess.
	TableAccess bool
	// SkipsStream lets a conditional write change a table without a record for its stream. kv.Service.ErasePage
	// sets it.
	SkipsStream bool

	// Limits.

	// Priority admits the call outside the limits that clients can fill. See admission.WithPriority.
	Priority bool
	// Background keeps the call from counting as client traffic. See WithBackground.
	Background bool
	// ExtendedTransactionLimit raises the size limit of transactions and snapshots, because the
	// adapter enforces its own. See transaction.WithExtendedLimit.
	ExtendedTransactionLimit bool
	// BatchReadBytes lowers the size limit of a BatchGet response, unless it is nil.
	// See kv.WithBatchReadLimit.
	BatchReadBytes *int
	// WantedBytes lowers the size of the next response of a query or scan, unless it is nil.
	// See kv.WithWantedBytes.
	WantedBytes *atomic.Int64
	// SessionCapacity lowers the number of versions that a session token may list, unless it is zero.
	// See sessiontoken.WithSizeLimit.
	SessionCapacity int
	// NoQuotaRetry makes the Go client return RATE_QUOTA at once. Package lease sets it.
	NoQuotaRetry bool

	// Retries.

	// LeaseHolder is the holder for which the Go client's conditional write acquires a lease, unless it is nil. See
	// ChangeRequest.holder. Package lease sets it.
	LeaseHolder *[16]byte
	// TouchAnyVersion makes the Go client's touch apply to whichever version is current, instead of the one that it
	// has read. The HTTP API sets it.
	TouchAnyVersion bool
	// Relay carries a remote caller's promise, unless it is nil. See WithRelay.
	Relay *Relay

	// Routing.

	// ContendedItem sends a conditional write to the coordinator that all nodes prefer for the item.
	// See kv.WithContendedItem.
	ContendedItem bool
	// IndexPartitionKey sends an index query only to the owners of this partition key, unless it is empty.
	// See kv.WithIndexPartitionKey.
	IndexPartitionKey string
	// DegradedIndexReads lets an index query rely on one replica of a partition that has no quorum.
	// See kv.WithDegradedIndexReads.
	DegradedIndexReads bool
	// UnverifiedReads makes a snapshot read each item once, from one replica. See kv.WithUnverifiedReads.
	UnverifiedReads bool
	// BucketPins makes the call fail if another bucket has taken the name of one that the request has
	// used. Its type is private to package metadata. Derived contexts share the pins.
	// See metadata.WithBucketPins.
	BucketPins any
}

type optionsKey struct{}

// From returns a copy of the options of ctx.
func From(ctx context.Context) Options {
	o, _ := ctx.Value(optionsKey{}).(Options)
	return o
}

// With returns a context with the options of ctx, as modified by set. It passes a copy to set, so
// other calls that use ctx gain no privilege.
func With(ctx context.Context, set func(*Options)) context.Context {
	o := From(ctx)
	set(&o)
	return context.WithValue(ctx, optionsKey{}, o)
}

// WithBackground returns a context for the node's own work. Neither this node nor the replicas count its
// reads and writes as client traffic, to which background work would yield.
func WithBackground(ctx context.Context) context.Context {
	return With(ctx, func(o *Options) { o.Background = true })
}
