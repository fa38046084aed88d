package bulkcmd

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBatchSizer(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name    string
		fixed   bool
		timeout time.Duration
		times   []time.Duration
		want    []int // the size after each batch
	}{
		{"fast", false, importTimeout, []time.Duration{ms, ms, ms, ms, ms}, []int{200, 400, 800, 1000, 1000}},
		{"fixed", true, importTimeout, []time.Duration{ms, time.Minute}, []int{100, 100}},
		{"moderate, then slow", false, importTimeout, []time.Duration{ms, 500 * ms, 2000 * ms}, []int{200, 200, 100}},
		{"short timeout", false, 500 * ms, []time.Duration{100 * ms, 50 * ms, 250 * ms}, []int{100, 200, 100}},
	} {
		s := newBatchSizer(100, c.fixed, c.timeout)
		var got []int
		for _, took := range c.times {
			s.record(s.limit(), took)
			got = append(got, s.limit())
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got sizes %v, want %v", c.name, got, c.want)
		}
	}
}

// A fast partial batch (cut short by the byte limit or a repeated key) must not increase the batch
// size, because a full batch might be slow.
func TestBatchSizerIgnoresSmallBatches(t *testing.T) {
	s := newBatchSizer(100, false, importTimeout)
	if s.record(3, time.Millisecond); s.limit() != 100 {
		t.Errorf("got size %d, want 100", s.limit())
	}
}

func TestRetrySplitsAGrownBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := &importer{flags: &importFlags{batchSize: 100, retryTimeout: time.Minute}}
		errs := make([]error, 250)
		var sizes []int
		i.retry(t.Context(), len(errs), func(indexes []int) {
			sizes = append(sizes, len(indexes))
			for _, n := range indexes {
				if errs[n] = nil; len(indexes) > 100 {
					errs[n] = errors.New("timeout")
				}
			}
		}, func(n int) error { return errs[n] })
		if want := []int{250, 100, 100, 50}; !slices.Equal(sizes, want) || errors.Join(errs...) != nil {
			t.Errorf("got attempts of %v rows and errors %v, want %v", sizes, errors.Join(errs...), want)
		}
	})
}
