package archive

// A bucket's blocks alternate with those of other buckets, in the worst case once per second of log. The
// functions in this file decide when a reader downloads such a gap in order to save a request.
const (
	// MaxExtentBytes limits the size of an Extent, unless it consists of one larger block.
	MaxExtentBytes = 2 << 20
	// freeGapBytes is about the size of the HTTP headers of a request and its response, so skipping a
	// gap of this size would save nothing.
	freeGapBytes = 2 << 10
	// A bucket counts as small if it has less than 1/smallBucketDivisor of an object's bytes.
	smallBucketDivisor = 10
	// The reader of a small bucket downloads the larger gaps only if the object has at most
	// smallObjectBytes, and would otherwise take more than fewRequests.
	smallObjectBytes = 1 << 20
	fewRequests      = 4
)

// maxGapFor returns the size of the largest gap that the reader of a bucket downloads. runs holds all
// of the bucket's blocks in the object. offsets is as in Object.
func maxGapFor(runs []indexRange, offsets []int64) int64 {
	bucketBytes, objectBytes := int64(0), offsets[len(offsets)-1]-offsets[0]
	for _, r := range runs {
		bucketBytes += offsets[r.end] - offsets[r.first]
	}
	if bucketBytes*smallBucketDivisor >= objectBytes || objectBytes <= smallObjectBytes && len(runs) > fewRequests {
		return maxCoalescedGapBytes
	}
	return freeGapBytes
}

// groupRuns divides ascending runs of blocks into groups that take one request each. A group spans at
// most MaxExtentBytes or one block, and has no gap of more than maxGap bytes.
func groupRuns(runs []indexRange, offsets []int64, maxGap int64) (groups [][]indexRange) {
	var group []indexRange
	for _, r := range runs {
		for block := r.first; block < r.end; block++ {
			last := len(group) - 1
			switch {
			case last < 0:
				group = []indexRange{{block, block + 1}}
			case offsets[block]-offsets[group[last].end] > maxGap,
				offsets[block+1]-offsets[group[0].first] > MaxExtentBytes:
				groups, group = append(groups, group), []indexRange{{block, block + 1}}
			case group[last].end == block:
				group[last].end++
			default:
				group = append(group, indexRange{block, block + 1})
			}
		}
	}
	if group != nil {
		groups = append(groups, group)
	}
	return groups
}

// intersectRuns returns the blocks that are in both ascending lists.
func intersectRuns(runs []indexRange, wanted [][2]int) (out []indexRange) {
	for len(runs) > 0 && len(wanted) > 0 {
		if r := (indexRange{max(runs[0].first, wanted[0][0]), min(runs[0].end, wanted[0][1])}); r.first < r.end {
			out = append(out, r)
		}
		if runs[0].end < wanted[0][1] {
			runs = runs[1:]
		} else {
			wanted = wanted[1:]
		}
	}
	return out
}
