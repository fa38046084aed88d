package humanize

import (
	"cmp"
	"math"
	"strconv"

	"github.com/starling-db/starling/client"
)

// TopBucket returns the bucket of an entry, safe to print.
func TopBucket(e client.TopEntry) string {
	if e.Other {
		return "(other)"
	}
	return Printable([]byte(e.Bucket))
}

// TopUser returns the user of an entry, safe to print.
func TopUser(e client.TopEntry) string {
	if e.Other {
		return "(other)"
	}
	return Printable([]byte(cmp.Or(e.User, "(anonymous)")))
}

// TopKey returns a key, safe to print. It describes a hidden key by its token.
func TopKey(k client.TopKey) string {
	switch {
	case k.Hidden:
		return "(hidden, token " + Hex(k.Token) + ")"
	case k.Truncated:
		return k.Key.String() + " (truncated)"
	}
	return k.Key.String()
}

// Rate formats a number of events per second, with one decimal if it is below 10.
func Rate(perSecond float64) string {
	if perSecond > 0 && perSecond < 10 {
		return strconv.FormatFloat(max(perSecond, 0.1), 'f', 1, 64)
	}
	return strconv.FormatFloat(perSecond, 'f', 0, 64)
}

// ByteRate formats a number of bytes per second, without the time unit.
func ByteRate(perSecond float64) string { return Bytes(uint64(math.Ceil(perSecond))) }

// RequestShare returns an entry's percentage of the requests in t.
func RequestShare(t *client.Top, e client.TopEntry) string {
	if t.Total.RequestRate == 0 {
		return "-"
	}
	return Percent(min(1, e.RequestRate/t.Total.RequestRate))
}
