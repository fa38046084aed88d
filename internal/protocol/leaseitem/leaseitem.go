// Package leaseitem defines what package lease stores and sends, so that nodes can exempt leases from the
// effects of their user's other work on a quota.
package leaseitem

import (
	"bytes"
	"encoding/json"
	"math"
)

const (
	// DefaultBucket holds the leases for which the caller names no bucket.
	DefaultBucket = "leases"
	// ReadActor marks a WaitChange call as the read of a lease. No version has this actor together with the
	// timestamp 0, so the call returns at once.
	ReadActor = math.MaxUint64
	// MaxLabelBytes limits Value.Label.
	MaxLabelBytes = 1024

	maxBytesWithoutLabel = 128
	maxBytes             = maxBytesWithoutLabel + len(`\u0000`)*MaxLabelBytes
)

// Value is the stored value of a lease. It is JSON so that operators can read it.
type Value struct {
	Holder string `json:"holder"` // must be first; see IsValue
	Label  string `json:"label,omitempty"`
	TTL    string `json:"ttl"`
	// Token is the fencing token in hexadecimal. The token is the timestamp of the write that
	// acquired the lease, so that write cannot contain it. The field is therefore empty until the
	// first renewal.
	Token string `json:"token,omitempty"`
}

// IsValue reports whether value looks like an encoded Value, without decoding it.
func IsValue(value []byte) bool {
	return len(value) <= maxBytes && bytes.HasPrefix(value, []byte(`{"holder":`))
}

// IsRenewal reports whether both values are leases of the same holder. A renewal grows the item when it
// adds the fencing token or changes the TTL. The label must not grow, so that a client cannot store data by
// imitating renewals.
func IsRenewal(stored, next []byte) bool {
	var before, after struct{ Holder, Label json.RawMessage }
	if !IsValue(next) || json.Unmarshal(stored, &before) != nil || json.Unmarshal(next, &after) != nil {
		return false
	}
	return bytes.Equal(before.Holder, after.Holder) && len(after.Label) <= len(before.Label) &&
		len(next) <= len(after.Label)+maxBytesWithoutLabel
}
