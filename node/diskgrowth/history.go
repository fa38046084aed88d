// Package diskgrowth predicts when a node's disk will be full, and names the buckets that grow.
//
// The history keeps the last five intervals at each of several time scales, so its size is fixed. Each
// interval has the most free space seen during it, which hides the temporary files of compactions. A
// scale shows growth if the free space fell in three of its four steps. A single load that is shorter
// than an interval affects at most two steps, and space that was given back cancels the growth.
package diskgrowth

import (
	"cmp"
	"slices"
	"time"
)

const (
	day          = 24 * time.Hour
	numIntervals = 5
	// maxBuckets is the number of buckets whose sizes an interval records, starting with the largest.
	maxBuckets = 32
	// maxGrowingBuckets is the number of buckets that a forecast names.
	maxGrowingBuckets = 3
	// minBucketShare is the fraction of the disk's growth below which a bucket is not named.
	minBucketShare = 0.02
)

// scales lists the length of the intervals at each time scale, and how far ahead the scale predicts.
// Growth that has lasted for a short time supports only a short prediction.
var scales = [...]struct{ interval, horizon time.Duration }{
	{20 * time.Second, 15 * time.Minute},
	{3 * time.Minute, time.Hour},
	{30 * time.Minute, day},
	{4 * time.Hour, 4 * day},
	{day, 14 * day},
}

// BucketSize is the logical size of a bucket's data on this node.
type BucketSize struct {
	ID    uint64
	Bytes int64
}

// interval is one period of the history. Its fields are exported for encoding/binary.
type interval struct {
	StartMillis int64 // 0 if the interval is unused
	MaxFree     int64
	Buckets     [maxBuckets]BucketSize // the sizes at the start; unused entries are zero
}

// maxBytesOf returns a bucket's size at the start of the interval, or an upper bound on it.
func (v *interval) maxBytesOf(bucket uint64) int64 {
	for _, b := range v.Buckets {
		if b.ID == bucket {
			return b.Bytes
		}
	}
	return v.Buckets[maxBuckets-1].Bytes
}

// series holds the intervals of one scale, oldest first.
type series [numIntervals]interval

// history holds a series for each of the scales.
type history [len(scales)]series

// add records the free space at a time. If that starts an interval, add calls buckets for their sizes,
// largest first. It returns the length of the longest interval that it started, or 0.
func (h *history) add(now time.Time, free int64, buckets func() []BucketSize) (started time.Duration) {
	for i, scale := range scales {
		s := &h[i]
		newest := &s[numIntervals-1]
		age := now.Sub(time.UnixMilli(newest.StartMillis))
		if age >= 0 && age < scale.interval {
			newest.MaxFree = max(newest.MaxFree, free)
			continue
		}
		if age < 0 || age > numIntervals*scale.interval { // the clock was set back, or the node was down
			*s = series{}
		}
		copy(s[:], s[1:])
		*newest = interval{StartMillis: now.UnixMilli(), MaxFree: free}
		copy(newest.Buckets[:], buckets())
		started = scale.interval
	}
	return started
}

// Forecast predicts that the disk will be full.
type Forecast struct {
	// FullIn is the time until the free space reaches the disk reserve.
	FullIn       time.Duration
	BytesPerHour int64
	// Buckets lists the buckets that grow the most, fastest first.
	Buckets []BucketGrowth
}

// BucketGrowth is the rate at which a bucket's logical size on this node grows.
type BucketGrowth struct {
	ID           uint64
	BytesPerHour int64
}

// forecast returns the earliest time at which a scale predicts that headroom, the free space above the
// reserve, is used up. It returns false if no scale predicts that within its horizon.
func (h *history) forecast(headroom int64) (f Forecast, ok bool) {
	for i, scale := range scales {
		rate := h[i].growthPerHour()
		if rate <= f.BytesPerHour {
			continue
		}
		if hours := float64(headroom) / float64(rate); hours <= scale.horizon.Hours() {
			f = Forecast{time.Duration(hours * float64(time.Hour)), rate, h[i].growingBuckets(rate)}
		}
	}
	return f, f.BytesPerHour > 0
}

// perHour returns the rate of a change between the starts of two intervals.
func perHour(change int64, from, to *interval) int64 {
	return int64(float64(change) * float64(time.Hour.Milliseconds()) / float64(max(to.StartMillis-from.StartMillis, 1)))
}

// growthPerHour returns the rate at which free space has fallen, both overall and in all steps but one.
// It is not positive if there was no such growth, or the series is incomplete.
func (s *series) growthPerHour() int64 {
	first, last := &s[0], &s[numIntervals-1]
	if first.StartMillis == 0 {
		return 0
	}
	var steps [numIntervals - 1]int64
	for i := range steps {
		steps[i] = perHour(s[i].MaxFree-s[i+1].MaxFree, &s[i], &s[i+1])
	}
	slices.Sort(steps[:])
	return min(steps[1], perHour(first.MaxFree-last.MaxFree, first, last))
}

// growingBuckets returns the buckets that account for a notable part of the disk's growth.
func (s *series) growingBuckets(diskBytesPerHour int64) (growing []BucketGrowth) {
	first, last := &s[0], &s[numIntervals-1]
	for _, b := range last.Buckets {
		rate := perHour(b.Bytes-first.maxBytesOf(b.ID), first, last)
		if float64(rate) > minBucketShare*float64(diskBytesPerHour) {
			growing = append(growing, BucketGrowth{b.ID, rate})
		}
	}
	slices.SortStableFunc(growing, func(a, b BucketGrowth) int { return cmp.Compare(b.BytesPerHour, a.BytesPerHour) })
	return growing[:min(len(growing), maxGrowingBuckets)]
}
