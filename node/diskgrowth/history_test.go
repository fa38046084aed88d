package diskgrowth

import (
	"slices"
	"testing"
	"time"
)

const gb = 1e9

var testStart = time.UnixMilli(1_700_000_000_000)

func noBuckets() []BucketSize { return nil }

// ramp returns the part of amount that a load from start to start+length has written at time t.
func ramp(t, start, length time.Duration, amount float64) float64 {
	return amount * min(max(float64(t-start)/float64(length), 0), 1)
}

// Each case uses a disk with 100 GB above the reserve, for at most a month.
func TestForecastWarnsInTime(t *testing.T) {
	const never = 0
	compactions := func(t time.Duration) float64 { return ramp(t%(10*time.Minute), 0, 40*time.Second, 3*gb) }
	for name, c := range map[string]struct {
		used     func(t time.Duration) float64
		wantLead time.Duration // the least time between the first warning and the full disk
	}{
		"idle":              {func(time.Duration) float64 { return 99 * gb }, never},
		"compactions":       {func(t time.Duration) float64 { return 90*gb + compactions(t) }, never},
		"one import":        {func(t time.Duration) float64 { return ramp(t, 5*day, 30*time.Minute, 25*gb) }, never},
		"one large file":    {func(t time.Duration) float64 { return ramp(t, 5*day, 15*time.Second, 90*gb) }, never},
		"expires every day": {func(t time.Duration) float64 { return ramp(t%day, 0, day, 15*gb) }, never},
		"slow growth":       {func(t time.Duration) float64 { return ramp(t, 0, 365*day, 100*gb) }, never},
		"full in ten minutes": {
			func(t time.Duration) float64 { return ramp(t, day, 10*time.Minute, 100*gb) }, 8 * time.Minute,
		},
		"full in ten hours": {
			func(t time.Duration) float64 { return ramp(t, day, 10*time.Hour, 100*gb) + compactions(t) }, 7 * time.Hour,
		},
		"full in three weeks": {
			func(t time.Duration) float64 { return ramp(t, 0, 21*day, 100*gb) + compactions(t) }, 12 * day,
		},
		"an import every night": {
			func(t time.Duration) float64 { return float64(t/day)*5*gb + ramp(t%day, time.Hour, time.Hour, 5*gb) }, 12 * day,
		},
	} {
		var h history
		var now, firstWarning time.Duration
		for ; now < 30*day && c.used(now) < 100*gb; now += 20 * time.Second {
			headroom := int64(100*gb - c.used(now))
			h.add(testStart.Add(now), headroom, noBuckets)
			if _, warns := h.forecast(headroom); warns && firstWarning == never {
				firstWarning = now
			}
		}
		if (firstWarning == never) != (c.wantLead == never) || now-firstWarning < c.wantLead {
			t.Errorf("%s: first warning at %v, end at %v; want a lead of %v", name, firstWarning, now, c.wantLead)
		}
	}
}

func TestForecastNamesGrowingBuckets(t *testing.T) {
	var h history
	for hour := range int64(5) {
		// The bucket that grows the most is at first not among the largest.
		sizes := []BucketSize{{1, 50 * gb}, {2, 9*gb + hour*gb/2}, {3, 8*gb + hour*1000}, {4, hour * gb}}
		for id := range uint64(maxBuckets) {
			sizes = append(sizes, BucketSize{10 + id, 4000})
		}
		sizes = slices.DeleteFunc(sizes, func(b BucketSize) bool { return b.Bytes == 0 })
		h.add(testStart.Add(time.Duration(hour)*time.Hour), 30*gb-hour*2*gb, func() []BucketSize { return sizes })
	}
	f, ok := h.forecast(20 * gb)
	want := []BucketGrowth{{4, gb - 1000}, {2, gb / 2}}
	if !ok || f.FullIn != 10*time.Hour || f.BytesPerHour != 2*gb || !slices.Equal(f.Buckets, want) {
		t.Errorf("got %+v, %t", f, ok)
	}
	if f, ok := h.forecast(100 * gb); ok {
		t.Errorf("after the disk was enlarged: %+v", f)
	}
	for name, at := range map[string]time.Duration{"the clock was set back": -time.Hour, "a long downtime": 30 * day} {
		restarted := h
		restarted.add(testStart.Add(at), 20*gb, noBuckets)
		if f, ok := restarted.forecast(20 * gb); ok {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
