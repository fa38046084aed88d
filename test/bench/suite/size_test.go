//go:build unix

package main

import (
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/starling-db/starling/node/config"
)

func TestRateAfterRampUp(t *testing.T) {
	for _, c := range []struct {
		name      string
		perSecond []float64
		want      float64
	}{
		{"ramp", []float64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 99, 99}, 9},
		{"early burst", []float64{90, 90, 1, 1, 1, 1, 1, 1, 1, 1, 1}, 1},
		{"stall", []float64{9, 9, 9, 9, 0, 0, 0, 0, 0, 0, 9}, 0},
		{"finished early", []float64{0, 1, 6, 6, 6, 0, 0}, 6},
		{"shorter than the window", []float64{2, 4, 0}, 3},
		{"nothing streamed", []float64{0, 0}, 0},
	} {
		samples := []streamSample{{}}
		for i, bytes := range c.perSecond {
			samples = append(samples, streamSample{time.Duration(i+1) * time.Second, samples[i].bytes + bytes})
		}
		if got := rateAfterRampUp(samples); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%s: got %g bytes per second, want %g", c.name, got, c.want)
		}
	}
}

func TestDefaultTransferRate(t *testing.T) {
	if want := config.Default().TransferRate; defaultTransferRate != want {
		t.Errorf("got %d, want %d", defaultTransferRate, want)
	}
}

func TestEvaluateFigureTargets(t *testing.T) {
	type figures = map[string]float64
	for _, c := range []struct {
		name, store string
		figures     figures
		missed      bool
	}{
		{coldHTTPRead, storeStarling, figures{recordsRead: 1.1}, false},
		{coldHTTPRead, storeStarling, figures{recordsRead: 1.11}, true},
		{uniformRead, storeStarling, nil, true},
		{uniformRead, storeRelease, figures{recordsRead: 2}, false},
		{differingJoin, storeStarling, figures{recordsRead: 2.5}, false},
		{rebuildNode, storeStarling, figures{recordsRead: 2.51}, true},
		{loadedJoin, storeStarling, figures{transferRateShare: 0.3, failedRequests: 0}, false},
		{loadedJoin, storeStarling, figures{transferRateShare: 0.29, failedRequests: 0}, true},
		{loadedJoin, storeStarling, figures{transferRateShare: 1, failedRequests: 1}, true},
		{reclaimDisk, storeStarling, figures{diskFreedShare: 0.15}, false},
		{reclaimDisk, storeStarling, figures{diskFreedShare: 0.14}, true},
	} {
		rows := evaluateFigureTargets([]round{{[]measurement{{c.name, c.store, report{Figures: c.figures}}}}})
		if anyTargetMissed(rows) != c.missed {
			t.Errorf("%+v:%s", c, renderTargets(rows))
		}
	}
}

// A copy that shared a mutable file with the original would change the data of all later runs.
func TestCopyDataDirLinksOnlyImmutableFiles(t *testing.T) {
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "copy", "n1")
	linked := map[string]bool{"STARLING": false, "db/1.log": false, "db/reached": false, "db/2.sst": true, "db/3.blob": true}
	if err := os.Mkdir(filepath.Join(from, "db"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name := range linked {
		if err := os.WriteFile(filepath.Join(from, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := copyDataDir(from, to); err != nil {
		t.Fatal(err)
	}
	for name, want := range linked {
		if data, err := os.ReadFile(filepath.Join(to, name)); string(data) != name {
			t.Fatalf("%s: got %q, %v", name, data, err)
		}
		original, _ := os.Stat(filepath.Join(from, name))
		copied, _ := os.Stat(filepath.Join(to, name))
		if got := os.SameFile(original, copied); got != want {
			t.Errorf("%s: linked is %t, want %t", name, got, want)
		}
	}
}
