package watermark

import (
	"testing"

	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfWatermarks(t *testing.T) {
	before := storage.Watermarks{LowWatermark: 20, GCThreshold: 10}
	for _, valid := range []storage.Watermarks{{}, {LowWatermark: 30, GCThreshold: 20}, {GCThreshold: 30, Rebuilding: true}} {
		assertTransition(before, valid)
	}
	for want, after := range map[string]storage.Watermarks{
		"rebuilding replica":       {LowWatermark: 20, GCThreshold: 10, Rebuilding: true},
		"low watermark moves back": {LowWatermark: 19, GCThreshold: 10},
		"GC threshold moves back":  {LowWatermark: 20, GCThreshold: 9},
	} {
		invariantstest.WantViolation(t, want, func() { assertTransition(before, after) })
	}
}
