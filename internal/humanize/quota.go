package humanize

import (
	"fmt"
	"math"
)

// QuotaUse formats a size relative to a positive quota, such as "45% of 2.0 GiB". It rounds down, so
// that 100% means full.
func QuotaUse(size, quota int64) string {
	return fmt.Sprintf("%.0f%% of %s", math.Floor(100*float64(size)/float64(quota)), Bytes(uint64(quota)))
}
