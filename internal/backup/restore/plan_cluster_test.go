package restore

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

func TestRestoringAt(t *testing.T) {
	record := func(begun uint64, ended causal.HLC) metadata.RestoreRecord {
		return metadata.RestoreRecord{ID: 1, Restore: &peerpb.Restore{BegunHlc: begun}, EndedAt: ended}
	}
	for name, c := range map[string]struct {
		records []metadata.RestoreRecord
		want    bool
	}{
		"never restored":        {nil, false},
		"running":               {[]metadata.RestoreRecord{record(10, 0)}, true},
		"ended later":           {[]metadata.RestoreRecord{record(10, 60), record(10, 0)}, true},
		"ended earlier":         {[]metadata.RestoreRecord{record(10, 40), record(10, 0)}, false},
		"began later":           {[]metadata.RestoreRecord{record(60, 0)}, false},
		"running a second time": {[]metadata.RestoreRecord{record(45, 0), record(10, 20)}, true},
		"altered later":         {[]metadata.RestoreRecord{record(10, 60), record(10, 20)}, false},
	} {
		if got := wasRestoringAt(c.records, 50); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
