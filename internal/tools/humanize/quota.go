package humanize

import (
	"fmt"
	"math"

	"github.com/starling-db/starling/client"
)

// QuotaUse formats the use of a quota, such as "45% of 2.0 GiB". It rounds down, so that 100% means full.
func QuotaUse(q client.QuotaUse) string {
	if q.MaxBytes == 0 {
		return "none"
	}
	text := fmt.Sprintf("%.0f%% of %s", math.Floor(100*float64(q.UsedBytes)/float64(q.MaxBytes)), Bytes(uint64(q.MaxBytes)))
	switch {
	case q.Total:
		return text + " (total for " + Printable([]byte(q.Pattern)) + ")"
	case q.Pattern != "":
		return text + " (limit for " + Printable([]byte(q.Pattern)) + ")"
	}
	return text
}
