package lease

import (
	"encoding/json"
	"strconv"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/leaseitem"
)

// Info describes a lease and its holder.
type Info struct {
	// Name is the name of the lease.
	Name string
	// Token is the holder's fencing token. Each new holder gets a higher one. Its text form is 16
	// hexadecimal digits.
	Token uint64
	// Holder uniquely identifies this acquisition. It changes even if the same process acquires the
	// lease again.
	Holder string
	// Label is the holder's description of itself, set with the [Label] option.
	Label string
	// TTL is how long the lease lasts after each renewal.
	TTL time.Duration
	// Since is when the holder acquired the lease. Expires is when the lease becomes free unless it
	// is renewed. Both times are measured by the cluster's clock.
	Since, Expires time.Time
	// Until is the time, measured by the local clock, until which the holder can rely on the lease.
	// It is set only by [Take] and [Renew].
	Until time.Time

	dot    client.Dot // version of the lease's item, for compare-and-set on renewal
	stored string     // value of that version
}

// encode encodes the lease's record. It omits the token if none has been assigned yet.
func (i *Info) encode() []byte {
	r := leaseitem.Value{Holder: i.Holder, Label: i.Label, TTL: i.TTL.String()}
	if i.Token != 0 {
		r.Token = formatToken(i.Token)
	}
	value, _ := json.Marshal(r) // encoding strings cannot fail
	return value
}

// wantedLifetime returns the item's TTL for the lease's TTL. Like a node, it rounds up to a millisecond.
func (i *Info) wantedLifetime() time.Duration {
	return (i.TTL + expiryMargin + time.Millisecond - 1).Truncate(time.Millisecond)
}

// storedLifetime returns the time from the write of the item's version to its expiration, by the cluster's clock.
// It is negative if the version never expires.
func (i *Info) storedLifetime() time.Duration { return i.Expires.Sub(i.dot.HLC.Time()) }

// releaseCondition holds while the lease is unchanged. Nodes recognize a release by the value in its
// condition. Only a value that this package wrote is unique to its holder.
func (i *Info) releaseCondition() client.CallOption {
	if i.Holder != "" && leaseitem.IsValue([]byte(i.stored)) {
		return client.IfValue([]byte(i.stored))
	}
	return client.IfVersion(i.dot)
}

func formatToken(token uint64) string {
	const digits = 16
	text := strconv.FormatUint(token, 16)
	for len(text) < digits {
		text = "0" + text
	}
	return text
}

// decodeInfo decodes a lease. A value that this package did not write counts as a lease with an
// anonymous holder.
func decodeInfo(name string, v *client.Version) *Info {
	var r leaseitem.Value
	_ = json.Unmarshal(v.Value, &r)
	i := &Info{Name: name, Holder: r.Holder, Label: r.Label, Token: uint64(v.Dot.HLC), Expires: v.Expires, dot: v.Dot}
	i.stored = string(v.Value)
	i.TTL, _ = time.ParseDuration(r.TTL)
	if token, err := strconv.ParseUint(r.Token, 16, 64); err == nil {
		i.Token = token
	}
	i.Since = client.HLC(i.Token).Time()
	return i
}
