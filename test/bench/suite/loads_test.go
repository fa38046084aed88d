//go:build unix

package main

import (
	"bytes"
	"context"
	"math"
	"slices"
	"sync"
	"testing"
)

// steadyLoad writes 90,000 rows of 1,000 bytes at 1,000 rows per second, and just meets the limits
// on read amplification and disk use. Its debt rises during the first third and then oscillates.
func steadyLoad(phase string) sustainedLoad {
	l := sustainedLoad{
		Phase: phase, Store: storeStarling, Rows: 90_000, BytesWrittenPerNode: 90e6, DiskBytes: 200, LiveBytes: 100,
	}
	for i := 1; i <= 90; i++ {
		debt := float64(min(i, 30)+i%5) * 1e6
		l.Samples = append(l.Samples, loadSample{1000 * i, float64(i), storageSample{debt, 8}})
	}
	return l
}

func TestEvaluateSizeTargets(t *testing.T) {
	for _, c := range []struct {
		name, phase string
		change      func(*sustainedLoad)
		want        string // label of the only missed target
	}{
		{"steady load", loadPhase, func(*sustainedLoad) {}, ""},
		{"steady overwrites", overwritePhase, func(*sustainedLoad) {}, ""},
		{"slightly slower end", loadPhase, func(l *sustainedLoad) { l.Samples[89].Seconds += 3.8 }, ""},
		{"slow end", loadPhase, func(l *sustainedLoad) { l.Samples[89].Seconds += 3.9 },
			"rate of the last tenth relative to the first"},
		{"one spike", loadPhase, func(l *sustainedLoad) { l.Samples[40].ReadAmplification = 9 },
			"peak read amplification"},
		{"growing debt", overwritePhase, func(l *sustainedLoad) {
			for i := range l.Samples {
				l.Samples[i].CompactionDebt += 60 * float64(l.Samples[i].Rows) // 0.06 per byte
			}
		}, "growth of compaction debt per byte written"},
		{"too few samples", overwritePhase, func(l *sustainedLoad) { l.Samples = l.Samples[89:] },
			"growth of compaction debt per byte written"},
		{"garbage", overwritePhase, func(l *sustainedLoad) { l.DiskBytes++ }, "disk use relative to live data"},
		{"release", overwritePhase, func(l *sustainedLoad) { l.Store, l.DiskBytes = storeRelease, 1e9 }, ""},
	} {
		l := steadyLoad(c.phase)
		c.change(&l)
		l.summarize()
		rows, got := evaluateSizeTargets([]sustainedLoad{l}, nil), ""
		for _, r := range rows {
			if !r.Met {
				got += r.Label
			}
		}
		if got != c.want || anyTargetMissed(rows) != (c.want != "") {
			t.Errorf("%s: missed %q, want %q:%s", c.name, got, c.want, renderTargets(rows))
		}
	}
}

func TestReadAmplificationOfRuns(t *testing.T) {
	makeRound := func(own, other float64) round {
		return round{Measurements: []measurement{
			{scanRows, storeStarling, report{Storage: &storageSample{ReadAmplification: own}}},
			{scanRows, storeRelease, report{Storage: &storageSample{ReadAmplification: other}}},
		}}
	}
	if rows := evaluateSizeTargets(nil, []round{makeRound(8, 50)}); len(rows) != 1 || anyTargetMissed(rows) {
		t.Errorf("want one target, met:%s", renderTargets(rows))
	}
	if rows := evaluateSizeTargets(nil,
		[]round{makeRound(2, 2), makeRound(9, 2), makeRound(2, 2)}); !anyTargetMissed(rows) {
		t.Errorf("want the peak to miss the target:%s", renderTargets(rows))
	}
}

func TestLoadRatesAreInterpolated(t *testing.T) {
	l := sustainedLoad{Rows: 2000, Samples: []loadSample{{Rows: 1000, Seconds: 1}, {Rows: 2000, Seconds: 5}}}
	l.summarize()
	if math.Abs(l.FirstTenthRate-1000) > 1e-6 || math.Abs(l.LastTenthRate-250) > 1e-6 {
		t.Errorf("got %g and %g rows/s, want 1000 and 250", l.FirstTenthRate, l.LastTenthRate)
	}
}

func TestEachPassReplacesEveryRow(t *testing.T) {
	const rows = 2*batchRows + 17
	data, err := newDataset(rows, smallValueBytes)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	written := map[string][][]byte{}
	err = data.eachBatch(t.Context(), rows, 3*rows, func(_ context.Context, _ int, b batch) error {
		mu.Lock()
		defer mu.Unlock()
		for i, key := range b.keys {
			written[string(key)] = append(written[string(key)], b.values[i])
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range data.batch(0, rows).keys {
		if values := written[string(key)]; len(slices.CompactFunc(values, bytes.Equal)) != 2 || len(values) != 2 {
			t.Fatalf("%s: got values %x, want two different ones", key, values)
		}
	}
}
