package archive

import (
	"bytes"
	"regexp"
	"time"
)

// DrillPrefix is the name prefix of the archive objects that hold the reports of drills (rehearsals
// of a restore or failover). The drill's start time follows the prefix.
const DrillPrefix = "note/drill-"

// DrillName returns the name of the report of a drill that started at the given time. Names sort by
// start time.
func DrillName(start time.Time) string {
	return DrillPrefix + start.UTC().Format("20060102T150405.000Z")
}

// DrillBucketTimeLayout is the layout of the start time in the name of a drill's temporary bucket.
const DrillBucketTimeLayout = "20060102T150405Z"

var drillBucketPattern = regexp.MustCompile(`^drill-(?:restore|failover)-(\d{8}T\d{6}Z)(?:-[0-9a-f]{8})?$`)

// ParseDrillBucket reports whether a name is that of a drill's temporary bucket, and returns the
// time at which the drill started.
func ParseDrillBucket(name string) (start time.Time, ok bool) {
	match := drillBucketPattern.FindStringSubmatch(name)
	if match == nil {
		return time.Time{}, false
	}
	start, err := time.Parse(DrillBucketTimeLayout, match[1])
	return start, err == nil
}

// DrillMarkerPrefix starts the partition key of the marker items that a restore drill writes to a live
// bucket. The name of the drill's temporary bucket follows it.
const DrillMarkerPrefix = "starling-drill/"

// IsDrillMarker reports whether a partition key is that of a restore drill's marker items.
func IsDrillMarker(partitionKey []byte) bool {
	bucket, ok := bytes.CutPrefix(partitionKey, []byte(DrillMarkerPrefix))
	return ok && drillBucketPattern.Match(bucket)
}

// smallRestoreBytes is the size below which a restore's duration is dominated by coordination
// between nodes, and so does not depend on the size.
const smallRestoreBytes = 16 << 20

// RestoreSize returns the bytes that a restore processes for items of the given total logical size. It
// adds each item's metadata, which outweighs small values.
func RestoreSize(items, bytes int64) uint64 {
	const metadataBytesPerItem = 80
	return uint64(bytes + items*metadataBytesPerItem)
}

// EstimateRestoreTime extrapolates from an earlier restore, which processed measuredBytes in the
// duration elapsed, to a restore of the given size. It tends to overestimate, because it also
// scales the earlier restore's fixed overhead.
func EstimateRestoreTime(elapsed time.Duration, measuredBytes, bytes uint64) time.Duration {
	return time.Duration(float64(elapsed) * max(1, float64(bytes)/float64(max(measuredBytes, smallRestoreBytes))))
}
